package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"strconv"
)

// adapter charges and refunds at most once, however late or often it is called.
//
// Stripe's idempotency keys are not enough for that: they may expire after 24 hours, and a saga
// can retry for longer. So the adapter creates a PaymentIntent without confirming it, which moves
// no money, and stores its id before it confirms. A PaymentIntent succeeds at most once, cannot
// succeed after it is canceled, and cannot be refunded for more than its amount.
type adapter struct {
	stripe *stripe
	store  *store
}

// order is the action's payload: an amount to charge to a customer's saved card.
type order struct {
	Amount        int64  `json:"amount"` // in the currency's smallest unit
	Currency      string `json:"currency"`
	Customer      string `json:"customer"`
	PaymentMethod string `json:"payment_method"`
}

// receipt is the action's result. The whole PaymentIntent would expose its client secret.
type receipt struct {
	PaymentIntent string `json:"payment_intent"`
}

// refusalError is a definite refusal. Every other error leaves the outcome unknown.
type refusalError string

func (r refusalError) Error() string { return string(r) }

func (a *adapter) charge(ctx context.Context, key string, payload []byte) (any, error) {
	var o order
	if err := json.Unmarshal(payload, &o); err != nil || o.Amount <= 0 || o.Currency == "" || o.Customer == "" || o.PaymentMethod == "" {
		return nil, refusalError("the payload needs a positive integer amount, a currency, a customer and a payment_method")
	}
	p, err := a.payment(ctx, key, o)
	if err != nil {
		return nil, err
	}
	if p.refusal != "" {
		return nil, refusalError(p.refusal)
	}

	// An earlier attempt may have gone further than its response showed, so read the state first.
	in, err := a.stripe.get(ctx, intentPath(p.intent))
	if err != nil {
		return nil, err
	}
	if in.Status == "requires_payment_method" && in.LastPaymentError == nil {
		in, err = a.stripe.post(ctx, intentPath(p.intent)+"/confirm", key+"/confirm", url.Values{
			"payment_method": {o.PaymentMethod},
			// No customer is present to authenticate, so a request for that is a decline.
			"off_session": {"true"}, "error_on_requires_action": {"true"},
		})
		if reason, rejected := rejection(err); rejected {
			return nil, a.decline(ctx, key, p.intent, reason)
		} else if err != nil {
			return nil, err
		}
	}
	switch {
	case in.Status == "succeeded":
		return receipt{p.intent}, nil
	case in.Status == "canceled":
		return nil, a.refuse(ctx, key, "the payment was canceled")
	case in.Status == "requires_payment_method" && in.LastPaymentError != nil:
		return nil, a.decline(ctx, key, p.intent, in.LastPaymentError.reason())
	}
	return nil, fmt.Errorf("payment %s has the status %q", p.intent, in.Status)
}

// payment returns the key's payment, and creates it if there is none. Among concurrent attempts, the
// first to store one wins; any other PaymentIntent is never confirmed.
func (a *adapter) payment(ctx context.Context, key string, o order) (payment, error) {
	if p, found, err := a.store.get(ctx, key); found || err != nil {
		return p, err
	}
	in, err := a.stripe.post(ctx, "/v1/payment_intents", key+"/create", url.Values{
		"amount": {strconv.FormatInt(o.Amount, 10)}, "currency": {o.Currency}, "customer": {o.Customer},
		"payment_method_types[]": {"card"}, "metadata[assent_action]": {key},
	})
	if reason, rejected := rejection(err); rejected {
		return a.store.add(ctx, key, payment{refusal: reason})
	} else if err != nil {
		return payment{}, err
	}
	return a.store.add(ctx, key, payment{intent: in.ID})
}

// decline cancels the PaymentIntent before it refuses, because another attempt could still confirm
// it. If one already has, the cancellation fails and the coordinator's retry finds the charge.
func (a *adapter) decline(ctx context.Context, key, intent, reason string) error {
	if err := a.cancel(ctx, intent); err != nil {
		return err
	}
	return a.refuse(ctx, key, reason)
}

// refuse stores a refusal, so that every retry gets the same one.
func (a *adapter) refuse(ctx context.Context, key, reason string) error {
	p, err := a.store.refuse(ctx, key, reason)
	return cmp.Or[error](err, refusalError(p.refusal))
}

// refund refunds the key's charge, if any, and stores a tombstone so that any later charge is refused.
func (a *adapter) refund(ctx context.Context, key string) error {
	p, err := a.store.refuse(ctx, key, "the transaction was aborted")
	if err != nil || p.intent == "" {
		return err
	}
	in, err := a.stripe.get(ctx, intentPath(p.intent))
	switch {
	case err != nil:
		return err
	case in.Status == "canceled":
		return nil
	case in.Status != "succeeded":
		// If a confirmation wins the race, this fails and the coordinator's retry refunds.
		return a.cancel(ctx, p.intent)
	}
	refund, err := a.stripe.post(ctx, "/v1/refunds", key+"/refund", url.Values{"payment_intent": {p.intent}})
	switch {
	case hasCode(err, "charge_already_refunded"): // by an attempt whose key has expired, or manually
		return nil
	case err != nil:
		return err
	case refund.Status != "succeeded" && refund.Status != "pending":
		return fmt.Errorf("refund %s of payment %s has the status %q", refund.ID, p.intent, refund.Status)
	}
	return nil
}

// cancel sends no idempotency key: Stripe would replay a failure even after the status has changed.
func (a *adapter) cancel(ctx context.Context, intent string) error {
	_, err := a.stripe.post(ctx, intentPath(intent)+"/cancel", "", nil)
	return err
}

func intentPath(id string) string { return "/v1/payment_intents/" + url.PathEscape(id) }
