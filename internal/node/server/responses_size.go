package server

import (
	"encoding/base64"
	"encoding/json/jsontext"

	"google.golang.org/protobuf/proto"

	"github.com/assent-tx/assent/internal/node/server/rest"
)

// sizeOf estimates the encoded size of a response. It returns 0 for types that are never large.
func sizeOf(response any) int64 {
	switch a := response.(type) {
	case proto.Message:
		return int64(proto.Size(a))
	case *rest.Transaction:
		return int64(sizeOfTransaction(a))
	case *rest.EnlistResponse:
		return int64(sizeOfTransaction(a.Transaction) + sizeOfTexts(a.Results))
	case *rest.RetryResult:
		return int64(sizeOfTransaction(a.Transaction))
	case *rest.Repaired:
		return int64(sizeOfTransaction(a.Transaction))
	case *rest.KeyOutcome:
		if a.Transaction != nil {
			return int64(sizeOfTransaction(a.Transaction))
		}
	case *rest.TransactionList:
		return int64(sizeOfTransactions(a.Transactions) + sizeOfCoverage(a.History))
	case *rest.HistoryPage:
		return int64(sizeOfTransactions(a.Transactions) + sizeOfCoverage(a.History) + gapBytes*len(a.Skipped) + len(a.Cursor))
	case *rest.HistoryStatus:
		return int64(sizeOfHistoryStatus(a))
	case *rest.Service:
		return int64(sizeOfService(a))
	case *rest.ServiceList:
		return int64(sizeOfServices(a))
	case *rest.LockList:
		return int64(sizeOfLocks(a))
	case *rest.DeadlockList:
		return int64(sizeOfDeadlocks(a))
	case *rest.Cluster:
		return int64(sizeOfCluster(a))
	}
	return 0
}

// Approximate JSON overhead of each element, excluding the strings that are counted separately.
const (
	transactionBytes = 300
	branchBytes      = 150
	serviceBytes     = 500
	instanceBytes    = 130
	actionBytes      = 50
	lockBytes        = 100
	ownerBytes       = 150
	memberBytes      = 200
	keyBytes         = 45
	gapBytes         = 150
)

func sizeOfTransaction(t *rest.Transaction) int {
	n := transactionBytes + len(t.IdempotencyKey)
	for i := range t.Branches {
		b := &t.Branches[i]
		n += branchBytes + len(b.Service) + len(b.LastError) + len(b.Resolution)
		n += sizeOfNames(b.OrderKeys)
		n += len(b.Action) + len(b.Order) + len(b.QueuedBehind) + len(b.Result) + sizeOfTexts(b.Results) + sizeOfTexts(b.Payloads)
	}
	for name, value := range t.Labels {
		n += len(name) + len(value) + 6
	}
	for _, k := range t.Keys {
		n += keyBytes + len(k.Service) + len(k.Key)
	}
	return n + sizeOfNames(t.LockedServices) + sizeOfNames(t.Releases)
}

func sizeOfTransactions(list []rest.Transaction) (n int) {
	for i := range list {
		n += sizeOfTransaction(&list[i])
	}
	return n
}

func sizeOfCoverage(c *rest.HistoryCoverage) int {
	if c == nil {
		return 0
	}
	return gapBytes * len(c.Gaps)
}

func sizeOfHistoryStatus(s *rest.HistoryStatus) (n int) {
	for i := range s.Nodes {
		n += memberBytes + gapBytes*len(s.Nodes[i].Gaps)
	}
	return n
}

func sizeOfServices(l *rest.ServiceList) (n int) {
	for i := range l.Services {
		n += sizeOfService(&l.Services[i])
	}
	return n
}

func sizeOfService(s *rest.Service) int {
	n := serviceBytes + len(s.Name) + len(s.HTTP.Prepare) + len(s.HTTP.Commit) + len(s.HTTP.Rollback) +
		len(s.HTTP.Status) + len(s.HTTP.Execute)
	n += len(s.HTTP.InDoubt) + len(s.HTTP.Vote) + len(s.HTTP.Batch) + len(s.Health.LastError) +
		len(s.Health.MessageError) + sizeOfNames(s.Resources)
	for name, a := range s.Actions {
		n += actionBytes + len(name) + len(a.Do) + len(a.Undo) + len(a.Validate) + len(a.Credential) +
			len(a.OrderBy) + len(a.Run) + 4*(len(a.Refused)+len(a.Done)+len(a.Undone)+len(a.Retry))
		n += sizeOfTexts(a.DoneBodies) + sizeOfTexts(a.RefusedBodies) + sizeOfTexts(a.UndoneBodies)
		n += base64.StdEncoding.EncodedLen(len(a.Descriptors)) + len(a.UndoRequest)
		n += sizeOfDeclaration(rest.Declaration{Params: a.Params, Locks: a.Locks})
	}
	for name, d := range s.Operations {
		n += actionBytes + len(name) + sizeOfDeclaration(d)
	}
	for i := range s.Instances {
		v := &s.Instances[i]
		n += instanceBytes + len(v.Name) + len(v.Address) + len(v.Health.LastError) + sizeOfNames(v.Operations)
	}
	return n
}

func sizeOfDeclaration(d rest.Declaration) (n int) {
	for name, kind := range d.Params {
		n += len(name) + len(kind) + 6
	}
	for _, l := range d.Locks {
		n += len(l.Key) + len(l.Mode) + 20
	}
	return n
}

func sizeOfNames(names []string) (n int) {
	for _, name := range names {
		n += len(name) + 3
	}
	return n
}

func sizeOfLocks(l *rest.LockList) (n int) {
	for i := range l.Locks {
		k := &l.Locks[i]
		n += lockBytes + len(k.Service) + len(k.Key) + ownerBytes*(len(k.Holders)+len(k.Waiters))
	}
	return n
}

func sizeOfDeadlocks(l *rest.DeadlockList) (n int) {
	for i := range l.Deadlocks {
		n += lockBytes
		for _, w := range l.Deadlocks[i].Cycle {
			n += ownerBytes + len(w.Service) + len(w.Key)
		}
	}
	return n
}

func sizeOfCluster(c *rest.Cluster) int {
	n := len(c.Nodes) * memberBytes
	for _, p := range c.Placement {
		n += lockBytes + memberBytes/2*(len(p.Voters)+len(p.Learners)+len(p.Lagging))
	}
	return n
}

func sizeOfTexts(texts []jsontext.Value) (n int) {
	for _, text := range texts {
		n += len(text) + 1
	}
	return n
}
