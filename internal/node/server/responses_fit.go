package server

import (
	"google.golang.org/protobuf/proto"

	assentv1 "github.com/assent-tx/assent/api/assent/v1"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// maxMessageBytes is the default limit on the size of a message that a gRPC client receives. A larger
// response fails at the client, where a committed transaction would then appear to be rejected.
const maxMessageBytes = 4 << 20

// fit shrinks a gRPC response to maxMessageBytes. It omits a transaction's results, and truncates a list so
// that it continues on the next page.
func fit(response any) {
	message, ok := response.(proto.Message)
	if !ok || proto.Size(message) <= maxMessageBytes {
		return
	}
	switch m := message.(type) {
	case *assentv1.Transaction:
		fitTransaction(m, maxMessageBytes)
	case *assentv1.EnlistOperationsResponse:
		fitStep(m)
	case *assentv1.RepairReservationResponse:
		fitTransaction(m.GetTransaction(), maxMessageBytes-maxFrameBytes-len(m.GetResult())-len(m.GetError()))
	case *assentv1.RetryBranchResponse:
		fitTransaction(m.GetTransaction(), maxMessageBytes-maxFrameBytes-len(m.GetError()))
	case *assentv1.KeyOutcome:
		fitTransaction(m.GetTransaction(), maxMessageBytes-maxFrameBytes)
	case *assentv1.ListTransactionsResponse:
		history := proto.Size(m.GetHistory())
		for _, t := range m.GetTransactions() {
			fitTransaction(t, maxMessageBytes-2*maxFrameBytes-history)
		}
		if n := max(fitting(m.GetTransactions(), history), 1); n < len(m.GetTransactions()) {
			m.Transactions = m.GetTransactions()[:n]
			m.NextPageToken = m.GetTransactions()[n-1].GetId()
		}
	case *assentv1.ListServicesResponse:
		if n := fitting(m.GetServices(), 0); n < len(m.GetServices()) {
			m.Services = m.GetServices()[:n]
			m.NextPageToken = m.GetServices()[n-1].GetName()
		}
	case *assentv1.ListLocksResponse:
		for _, l := range m.GetLocks() {
			fitLock(l)
		}
		if n := fitting(m.GetLocks(), 0); n < len(m.GetLocks()) {
			last := m.GetLocks()[n-1]
			m.Locks = m.GetLocks()[:n]
			m.NextPageToken = wire.LockCursorOf(last.GetService(), last.GetKey(), last.GetShard()).String()
		}
	case *assentv1.ListDeadlocksResponse:
		m.Deadlocks = m.GetDeadlocks()[:fitting(m.GetDeadlocks(), 0)] // keeps the most recent
	}
}

// maxFrameBytes is the allowance for a message's overhead: tags, lengths and the page token.
const maxFrameBytes = 1 << 10

// fitting returns how many leading elements of list fit in a response that already holds others bytes.
func fitting[M proto.Message](list []M, others int) int {
	const perElement = 6 // tag and length
	size := others + maxFrameBytes
	for i, m := range list {
		size += proto.Size(m) + perElement
		if size > maxMessageBytes {
			return i
		}
	}
	return len(list)
}

// fitTransaction omits the branch results that would make t larger than limit, and marks them as omitted.
// A transaction with thousands of branches may be too large even without results. In that case the error
// and resolution texts are dropped too.
func fitTransaction(t *assentv1.Transaction, limit int) {
	if proto.Size(t) <= limit {
		return
	}
	taken := make([]*assentv1.Branch, len(t.GetBranches()))
	for i, b := range t.GetBranches() {
		taken[i] = takeData(b)
	}
	size := proto.Size(t)
	for i, data := range taken {
		const perBranch = 8 // the branch's length prefix may grow
		more := proto.Size(data) + perBranch
		if data != nil && size+more <= limit {
			b := t.GetBranches()[i]
			b.Results, b.Result, b.Payloads, b.ResultsOmitted = data.GetResults(), data.GetResult(), data.GetPayloads(), data.GetResultsOmitted()
			size += more
		}
	}
	if size > limit {
		for _, b := range t.GetBranches() {
			b.LastError, b.Resolution = "", ""
		}
	}
}

// takeData moves the results and payloads out of a branch and marks them as omitted. It returns
// the previous values of those fields, or nil if the branch had no data.
func takeData(b *assentv1.Branch) *assentv1.Branch {
	if len(b.GetResults())+len(b.GetResult())+len(b.GetPayloads()) == 0 {
		return nil
	}
	data := &assentv1.Branch{Results: b.GetResults(), Result: b.GetResult(), Payloads: b.GetPayloads(), ResultsOmitted: b.GetResultsOmitted()}
	b.Results, b.Result, b.Payloads, b.ResultsOmitted = nil, nil, nil, true
	return data
}

// fitStep gives the step's results priority over those of the branches. It keeps all of the step's results
// or none, because each belongs to the operation at its index.
func fitStep(m *assentv1.EnlistOperationsResponse) {
	step := proto.Size(&assentv1.EnlistOperationsResponse{Results: m.GetResults()})
	fitTransaction(m.GetTransaction(), max(maxMessageBytes-maxFrameBytes-step, maxMessageBytes/4))
	if proto.Size(m) > maxMessageBytes {
		m.Results, m.ResultsOmitted = nil, true
	}
}

// fitLock truncates the lists of a lock's holders and waiters.
func fitLock(l *assentv1.LockInfo) {
	l.Holders = l.GetHolders()[:fitting(l.GetHolders(), maxFrameBytes)]
	held := proto.Size(&assentv1.LockInfo{Holders: l.GetHolders()})
	l.Waiters = l.GetWaiters()[:fitting(l.GetWaiters(), maxFrameBytes+held)]
}
