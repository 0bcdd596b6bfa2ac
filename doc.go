// Package assent is the Go client of Assent, a distributed transaction coordinator. It runs atomic,
// serializable transactions across independent services and databases.
//
// Run executes a function as an interactive transaction, step by step. What the function reads
// through the transaction remains valid until the commit. Submit sends a whole transaction in one
// request. Commit does the same, atomically with an ordinary transaction in the application's own database.
//
//	client, err := assent.New(assent.Config{})
//	...
//	err = client.Run(ctx, func(ctx context.Context, tx *assent.Tx) error {
//		balance, err := tx.Now(ctx, "bank-a", map[string]any{"op": "read", "account": 1}, assent.Update("accounts/1"))
//		...
//		return tx.Defer(ctx, "bank-b", posting, assent.Exclusive("accounts/7"))
//	})
//
// Work that cannot be prepared, such as a payment or an email, is an action. Tx.Act runs an action
// immediately, and its undo (a compensation) runs if the transaction aborts. Tx.AfterCommit runs an
// action after the commit.
//
// Labels, such as an order number, let Search find a transaction days later.
//
// # Your own database
//
// We recommend Client.Commit. Write in an ordinary transaction, with any driver or ORM, and call it
// in place of that transaction's commit. The other operations then commit if and only if yours does.
// If you know the operations before you write, Client.ReserveFirst holds a connection for less time.
//
// In an interactive transaction, use Tx.Own. It runs your SQL in a prepared transaction, which the
// database must allow.
//
// Either way, an agent must serve the same database. In tests, package assenttest starts one.
//
// # Calling another service
//
// If the service is a registered participant, use Tx.Now or Tx.Defer, and the coordinator calls it.
// If you call its HTTP API yourself, we recommend Client.Join: add Tx.Headers to the request, and let
// the handler do its database work inside Join. Client.Enlist, with Transport and Middleware from
// package participant, is for a handler that only adds operations.
//
// # Replays
//
// WithIdempotencyKey keeps a repeated call from committing twice. If an earlier call with the key has
// committed, Run does not call its function, and returns a *ReplayedError. Treat that as success.
// Submit returns the earlier transaction, with Replayed set.
//
// # Retries and errors
//
// Every request carries an id or a step number and is idempotent, so the client retries it after a
// broken connection, a coordinator restart or a lost response. Run retries a transaction that was
// aborted by a deadlock or a lock timeout. The retry keeps the original age, so it cannot starve.
// An abort cancels the function's context. The caller handles three kinds of failure:
//
//   - *Error: the request was rejected.
//   - *AbortedError: the transaction did not commit.
//   - *UnknownOutcomeError: the outcome was not known in time. Look it up later with Client.Get.
package assent
