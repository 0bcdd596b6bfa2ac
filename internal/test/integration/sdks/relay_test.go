//go:build integration

package sdks

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"os"
	"sync/atomic"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/discovery"
	"github.com/assent-tx/assent/participant"
)

// relayVariable makes the test binary run as the Go relay.
const relayVariable = "SDKS_TEST_RELAY"

// posting adds an amount to an account, and records an entry. It is the body of POST /join, and with Op the
// payload of the operation "apply".
type posting struct {
	Op       string `json:"op,omitempty"`
	Transfer string `json:"transfer"`
	Account  int    `json:"account"`
	Amount   int64  `json:"amount"`
}

// transferRequest is the body of POST /transfer.
type transferRequest struct {
	posting
	Join  []remote `json:"join"`
	Defer []remote `json:"defer"`
}

// remote is a posting at another relay: one that joins has a URL, and a deferred one a Service.
type remote struct {
	URL     string `json:"url,omitempty"`
	Service string `json:"service,omitempty"`
	Account int    `json:"account"`
	Amount  int64  `json:"amount"`
}

type transferResponse struct {
	Outcome outcome `json:"outcome"`
}

// relay is a service that takes part in transfers in all three roles. Each SDK has the same program, which
// its relay.sh starts. The variables ASSENT_URL, DATABASE_URL, PORT, SERVICE (its participant) and OWN_SERVICE
// (the agent of its database) configure it. It serves:
//
//	POST /transfer  runs a transaction with the label "transfer": an own branch, calls to other relays
//	                that join, and deferred operations. If no relay joins, it may reserve first instead.
//	                It always responds with 200 and the outcome.
//	POST /join      joins the caller's transaction, and responds with 200 if that succeeded.
//	/assent/        the participant, with the declared operation "apply".
//	GET /health     200 once the participant is registered.
type relay struct {
	client *assent.Client
	own    assent.OwnDatabase
}

func serveRelay(ctx context.Context) error {
	config, err := pgx.ParseConfig(os.Getenv("DATABASE_URL"))
	if err != nil {
		return err
	}
	db := sql.OpenDB(assent.Connector(stdlib.GetConnector(*config)))
	defer db.Close()
	db.SetMaxIdleConns(10)
	service := os.Getenv("SERVICE")
	p, err := participant.New(ctx, participant.Config{
		Service: service, DB: db, Dialect: participant.PostgreSQLPrepared(), Isolation: sql.LevelReadCommitted,
		Operations: map[string]participant.Operation{"apply": {
			Params:  map[string]string{"account": "integer"},
			Locks:   []participant.LockTemplate{{Key: "account/{account}"}},
			Prepare: prepareApply,
		}},
	})
	if err != nil {
		return err
	}
	defer p.Close()
	client, err := assent.New(assent.Config{})
	if err != nil {
		return err
	}
	defer client.Close()
	nodes, err := discovery.New(discovery.Config{})
	if err != nil {
		return err
	}
	defer nodes.Close()

	r := &relay{client, assent.OwnDatabase{Service: os.Getenv("OWN_SERVICE"), DB: db}}
	var registered atomic.Bool
	mux := http.NewServeMux()
	mux.Handle("/assent/", p.Handler())
	mux.HandleFunc("POST /transfer", r.serveTransfer)
	mux.HandleFunc("POST /join", r.serveJoin)
	mux.HandleFunc("GET /health", func(w http.ResponseWriter, _ *http.Request) {
		if !registered.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	})
	l, err := net.Listen("tcp", "127.0.0.1:"+os.Getenv("PORT"))
	if err != nil {
		return err
	}
	stopped := make(chan error, 2)
	go func() { stopped <- http.Serve(l, mux) }()
	go func() {
		registration := p.Registration("http://" + l.Addr().String() + "/assent")
		stopped <- participant.KeepRegistered(ctx, nodes, service, registration, 0, func() { registered.Store(true) })
	}()
	return <-stopped
}

var errOverdraft = errors.New("insufficient funds")

func (p posting) lock() assent.Lock { return assent.Exclusive(fmt.Sprint("account/", p.Account)) }

func (p posting) applyAs(r role) func(context.Context, *sql.Tx) error {
	return func(ctx context.Context, local *sql.Tx) error {
		err := local.QueryRowContext(ctx, `UPDATE account SET balance = balance + $1 WHERE id = $2 AND balance + $1 >= 0 RETURNING id`,
			p.Amount, p.Account).Scan(new(int))
		if errors.Is(err, sql.ErrNoRows) {
			return errOverdraft
		} else if err != nil {
			return err
		}
		_, err = local.ExecContext(ctx, `INSERT INTO entry VALUES ($1, $2, $3)`, p.Transfer, string(r), p.Amount)
		return err
	}
}

func prepareApply(ctx context.Context, local *sql.Tx, r participant.Request) (json.RawMessage, error) {
	var p posting
	if err := r.Decode(&p); err != nil {
		return nil, err
	}
	err := p.applyAs(roleOperation)(ctx, local)
	if errors.Is(err, errOverdraft) {
		err = participant.No(err.Error())
	}
	return nil, err
}

func (r *relay) serveJoin(w http.ResponseWriter, req *http.Request) {
	var p posting
	err := json.NewDecoder(req.Body).Decode(&p)
	if err == nil {
		err = r.client.Join(req.Context(), req.Header, r.own, p.applyAs(roleJoined), p.lock())
	}
	if err != nil {
		slog.Info("not joined", "transfer", p.Transfer, "error", err)
		http.Error(w, err.Error(), http.StatusConflict)
	}
}

func (r *relay) serveTransfer(w http.ResponseWriter, req *http.Request) {
	var t transferRequest
	if err := json.NewDecoder(req.Body).Decode(&t); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	result := committed
	if err := r.run(req.Context(), t); err != nil {
		slog.Info("not committed", "transfer", t.Transfer, "error", err)
		result = aborted
		if errors.As(err, new(*assent.UnknownOutcomeError)) {
			result = unknown
		}
	}
	if err := json.NewEncoder(w).Encode(transferResponse{result}); err != nil {
		slog.Info("the client is gone", "transfer", t.Transfer, "error", err)
	}
}

func (r *relay) run(ctx context.Context, t transferRequest) error {
	labels := map[string]string{"transfer": t.Transfer}
	if len(t.Join) > 0 || t.Account%2 == 0 { // no service can join a local commit
		return r.client.Run(ctx, func(ctx context.Context, tx *assent.Tx) error { return r.transfer(ctx, tx, t) }, assent.WithLabels(labels))
	}
	s := assent.Submission{Labels: labels}
	for _, to := range t.Defer {
		s.Operations = append(s.Operations, assent.Operation{Service: to.Service, Payload: posting{"apply", t.Transfer, to.Account, to.Amount}})
	}
	apply := func(ctx context.Context, local *sql.Tx, _ *assent.Transaction) error {
		return t.applyAs(roleOwn)(ctx, local)
	}
	_, err := r.client.ReserveFirst(ctx, s, assent.Work(r.own.Service, r.own.DB, apply, t.lock()))
	return err
}

func (r *relay) transfer(ctx context.Context, tx *assent.Tx, t transferRequest) error {
	if err := tx.Own(ctx, r.own, t.applyAs(roleOwn), t.lock()); err != nil {
		return err
	}
	for _, to := range t.Join {
		resp, err := post(ctx, http.DefaultClient, to.URL, tx.Headers(), posting{Transfer: t.Transfer, Account: to.Account, Amount: to.Amount})
		if err != nil {
			return err
		}
		resp.Body.Close()
		if resp.StatusCode != http.StatusOK {
			return fmt.Errorf("%s: %s", to.URL, resp.Status)
		}
	}
	for _, to := range t.Defer {
		if err := tx.Defer(ctx, to.Service, posting{"apply", t.Transfer, to.Account, to.Amount}); err != nil {
			return err
		}
	}
	return nil
}

func post(ctx context.Context, client *http.Client, url string, header http.Header, body any) (*http.Response, error) {
	text, err := json.Marshal(body)
	if err != nil {
		return nil, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(text))
	if err != nil {
		return nil, err
	}
	maps.Copy(req.Header, header)
	req.Header.Set("Content-Type", "application/json")
	return client.Do(req)
}
