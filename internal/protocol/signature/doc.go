// Package signature lets participants verify that a call comes from the coordinator. Signatures use the
// Standard Webhooks format, so that its libraries can verify them:
//
//	cluster key ── HMAC(service's name) ──► service key ── HMAC(id.timestamp.body) ──► Webhook-Signature
//
// The id names the transaction, branch, phase and action, and the key identifies the service. A receiver
// must compare the id with what it is about to do, because an action's body is supplied by a client and
// can look like any call. An action's metadata headers change between attempts, while the id must not,
// so those headers have a second signature in the same format.
//
// Public packages import this package, so it depends only on the standard library and internal/text/input.
package signature
