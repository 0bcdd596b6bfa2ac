// Package linear checks that transaction statuses and key locks are linearizable: every response must be
// one that a simple sequential model could have given at some instant between the request and the
// response. It uses porcupine to search for these linearization points. The models are:
//
//	status  absent -> active -> sealed -> committed, or aborted from any earlier state
//	lock    any number of readers and at most one updater, or a single writer
//
// Each transaction and each key is checked separately. A request without a response may take effect at
// any time after it was sent, or never.
package linear

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"
)

// MaxOperations limits the operations on one transaction or key, because the search can be exponential in the
// number of concurrent operations.
const MaxOperations = 1000

// patience is the timeout for checking one object. A search that exceeds it counts as a failure.
const patience = time.Minute

// never is the timestamp of a response that did not arrive.
const never = math.MaxInt64

// Problem reports a transaction or key whose responses are not linearizable.
type Problem struct {
	Object string // the transaction id or the key
	Text   string // human-readable reason, followed by the operations in request order
}

// clock is a logical clock that orders the requests and responses of a history.
type clock struct {
	mu  sync.Mutex
	now int64
}

// operation is a request and its response.
type operation struct {
	object      string
	input       any
	output      any
	call, reply int64
}

// search checks each object separately for linearizability, in the order of the objects' names.
func search(operations []operation, m model) []Problem {
	var problems []Problem
	slices.SortStableFunc(operations, func(a, b operation) int {
		return cmp.Or(cmp.Compare(a.object, b.object), cmp.Compare(a.call, b.call))
	})
	for len(operations) > 0 {
		n := 1
		for n < len(operations) && operations[n].object == operations[0].object {
			n++
		}
		if why := explain(operations[:n], m, patience); why != "" {
			problems = append(problems, Problem{operations[0].object, why})
		}
		operations = operations[n:]
	}
	return problems
}

// explain returns why the operations on one object are not linearizable, or "" if they are.
func explain(operations []operation, m model, timeout time.Duration) string {
	if n := len(operations); n > MaxOperations {
		return fmt.Sprintf("%d operations are too many to check: at most %d", n, MaxOperations)
	}
	var all []porcupine.Operation
	for i, o := range operations {
		all = append(all, porcupine.Operation{ClientId: i, Input: i, Call: o.call, Return: o.reply})
	}
	verdict, info := porcupine.CheckOperationsVerbose(m.pruned(operations), all, timeout)
	if verdict == porcupine.Ok {
		return ""
	}
	var b strings.Builder
	if verdict == porcupine.Unknown {
		fmt.Fprintf(&b, "no verdict within %s", timeout)
	} else {
		best := 0
		for _, of := range info.PartialLinearizations() {
			for _, order := range of {
				best = max(best, len(order))
			}
		}
		fmt.Fprintf(&b, "no linearization explains the responses: at most %d of %d operations fit", best, len(all))
	}
	for _, o := range operations {
		reply := fmt.Sprint(o.reply)
		if o.reply == never {
			reply = "never"
		}
		fmt.Fprintf(&b, "\n  invoked at %d, returned at %s: %s", o.call, reply, m.DescribeOperation(o.input, o.output))
	}
	return b.String()
}
