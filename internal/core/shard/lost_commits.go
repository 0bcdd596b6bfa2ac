package shard

import (
	"fmt"

	"github.com/assent-tx/assent/internal/core/txn"
)

// Compared records the result of searching a service's database for commits that the database acknowledged but has
// since lost; see txn/lost_commits.go.
type Compared struct {
	Token  Token
	Result *txn.Compared
}

// ResolveLost records that an operator has dealt with a service's lost commits.
type ResolveLost struct {
	Token           Token
	Service, Reason string
	Count           uint64
}

func (*Compared) event()    {}
func (*ResolveLost) event() {}

func (s *Shard) compared(ev *Compared) {
	s.changeService(ev.Token, ev.Result.Service, txn.AppendCompared(nil, ev.Result), txn.Audit{})
}

func (s *Shard) resolveLost(ev *ResolveLost) {
	audit := txn.Audit{Action: txn.AuditResolveLost, Subject: ev.Service, Detail: fmt.Sprintf("%d lost", ev.Count), Reason: ev.Reason}
	s.changeService(ev.Token, ev.Service, txn.AppendResolveLost(nil, ev.Service, ev.Count), audit)
}
