package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"regexp"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/assent-tx/assent"
)

// orderTimeout outlasts a leader election, and the 10 s for which a crashed attempt keeps its idempotency key.
const orderTimeout = 20 * time.Second

const insufficientPrivilege = "42501" // a SQLSTATE

var validName = regexp.MustCompile(`^[A-Za-z0-9_-]{1,64}$`)

// refusals has what customers are told for the code with which a service refuses. Its message may quote a database's error.
var refusals = map[string]map[string]string{
	"payments": {"insufficient": "insufficient funds", "not_found": "no such account"},
	"stock":    {"insufficient": "not enough in stock", "not_found": "not enough in stock"},
}

func (s *shop) handleOrder(w http.ResponseWriter, r *http.Request) {
	o, err := parseOrder(r)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), orderTimeout)
	defer cancel()
	err = s.place(ctx, o)
	if errors.Is(err, sql.ErrNoRows) {
		err = s.whyNotInserted(ctx, o)
	}
	status, text := responseFor(err)
	if status >= http.StatusInternalServerError {
		slog.Error("order failed", "key", o.key(), "error", err)
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.WriteHeader(status)
	fmt.Fprintf(w, "order %s: %s\n", o.ID, text)
}

func parseOrder(r *http.Request) (order, error) {
	if err := r.ParseForm(); err != nil {
		return order{}, err
	}
	form := r.PostForm
	for _, field := range []string{"id", "customer", "item"} {
		if !validName.MatchString(form.Get(field)) {
			return order{}, fmt.Errorf("the form field %s must be 1 to 64 letters, digits, hyphens or underscores", field)
		}
	}
	quantity, err := strconv.Atoi(form.Get("quantity"))
	if err != nil || quantity < 1 || quantity > 100 {
		return order{}, errors.New("the form field quantity must be a whole number from 1 to 100")
	}
	// This example has no login. A real shop takes the customer from the authenticated user.
	return order{ID: form.Get("id"), Customer: form.Get("customer"), Item: form.Get("item"), Quantity: quantity}, nil
}

// responseFor translates the result of an order for the customer.
func responseFor(err error) (status int, text string) {
	abort, aborted := errors.AsType[*assent.AbortedError](err)
	rejection, rejected := errors.AsType[*assent.Error](err)
	sqlError, sqlFailed := errors.AsType[*pgconn.PgError](err)
	switch {
	case err == nil:
		return http.StatusCreated, "placed"
	case errors.Is(err, errAlreadyPlaced):
		return http.StatusOK, err.Error()
	case errors.Is(err, errIDReused):
		return http.StatusConflict, err.Error()
	case errors.Is(err, errNoSuchItem):
		return http.StatusUnprocessableEntity, err.Error()
	case aborted && refusals[abort.Service][abort.Code] != "":
		return http.StatusUnprocessableEntity, refusals[abort.Service][abort.Code]
	case errors.Is(err, errUnconfirmed),
		errors.As(err, new(*assent.LocalCommitLostError)), // stored, but not paid
		errors.As(err, new(*assent.ReplayedError)),        // paid, but the database has lost the order
		aborted && abort.Reason == assent.ReasonVotedNo && !abort.Retryable(),
		rejected && rejection.Permanent(),
		sqlFailed && sqlError.Code == insufficientPrivilege:
		return http.StatusInternalServerError, "not confirmed; please contact us before you order again"
	default:
		// After an UnknownOutcomeError the order may have committed, so do not say that it failed.
		return http.StatusServiceUnavailable, "not confirmed; retry with the same id"
	}
}
