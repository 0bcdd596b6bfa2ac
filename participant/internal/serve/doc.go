// Package serve has the parts of the HTTP binding that do not depend on what a call means.
//
//	request ──► CheckCaller ──► ReadBody ──► CheckSignature ──► CheckSubject ──► (the resource) ──► Reply or Fail
//
// Start with auth.go, which authenticates the coordinator.
package serve
