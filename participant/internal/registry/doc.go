// Package registry is a client for the coordinator's registry of services. Package participant decides what to
// register, and when.
//
//	Put (within Retry) ──► Instance.Renew or Get, repeatedly ──► Instance.Deregister
//
// Start with service.go. pending.go lists the unfinished actions of a service.
package registry
