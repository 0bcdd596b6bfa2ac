package server

import (
	"github.com/go-json-experiment/json/jsontext"
	"google.golang.org/protobuf/proto"

	"github.com/assent-tx/assent/internal/server/rest"
)

// sizeOf estimates the encoded size of a response. It returns 0 for types that are never large.
func sizeOf(response any) int64 {
	switch a := response.(type) {
	case proto.Message:
		return int64(proto.Size(a))
	case *rest.Transaction:
		return int64(sizeOfTransaction(a))
	case *rest.EnlistAnswer:
		return int64(sizeOfTransaction(a.Transaction) + sizeOfTexts(a.Results))
	case *rest.Retried:
		return int64(sizeOfTransaction(a.Transaction))
	case *rest.TransactionList:
		return int64(sizeOfTransactions(a))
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
	actionBytes      = 50
	lockBytes        = 100
	ownerBytes       = 150
	memberBytes      = 200
)

func sizeOfTransaction(t *rest.Transaction) int {
	n := transactionBytes
	for i := range t.Branches {
		b := &t.Branches[i]
		n += branchBytes + len(b.Service) + len(b.LastError) + len(b.Resolution)
		n += len(b.Action) + len(b.Order) + len(b.Result) + sizeOfTexts(b.Results) + sizeOfTexts(b.Payloads)
	}
	for _, key := range t.Releases {
		n += len(key) + 3
	}
	return n
}

func sizeOfTransactions(l *rest.TransactionList) (n int) {
	for i := range l.Transactions {
		n += sizeOfTransaction(&l.Transactions[i])
	}
	return n
}

func sizeOfServices(l *rest.ServiceList) (n int) {
	for i := range l.Services {
		s := &l.Services[i]
		n += serviceBytes + len(s.Name) + len(s.HTTP.Prepare) + len(s.HTTP.Commit) + len(s.HTTP.Rollback) + len(s.HTTP.Status) + len(s.HTTP.Execute)
		n += len(s.HTTP.InDoubt) + len(s.Health.LastError) + len(s.Health.MessageError)
		for name, a := range s.Actions {
			n += actionBytes + len(name) + len(a.Do) + len(a.Undo) + len(a.Validate) + len(a.Credential) + 4*(len(a.Refused)+len(a.Done)+len(a.Undone)+len(a.Retry))
		}
		for _, r := range s.Resources {
			n += len(r) + 3
		}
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
		n += lockBytes + memberBytes/2*(len(p.Voters)+len(p.Learners))
	}
	return n
}

func sizeOfTexts(texts []jsontext.Value) (n int) {
	for _, text := range texts {
		n += len(text) + 1
	}
	return n
}
