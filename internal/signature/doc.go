// Package signature lets participants know that a call is the coordinator's. Calls are signed in the
// form of Standard Webhooks, so that its libraries can check them:
//
//	cluster key ── HMAC(service's name) ──► service key ── HMAC(id.timestamp.body) ──► Webhook-Signature
//
// The id names transaction, branch, phase and action, and the key the service. A receiver compares the
// id with what it is about to do: the body of an action is a client's text, and may look like any call.
// What else an action is told changes from try to try, while the id must not. Those headers have a second
// signature of the same form.
//
// Public packages import it, so it needs the standard library only.
package signature
