package server

import (
	"context"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

func (f *fake) CheckOrphan(ctx context.Context, q wire.OrphanQuery) (wire.OrphanCheck, error) {
	_, err := f.Transaction(ctx, q.ID)
	return wire.OrphanCheck{Ruling: localcommit.NoRuling}, err
}

func (r *recorder) CheckOrphan(_ context.Context, q wire.OrphanQuery) (wire.OrphanCheck, error) {
	check := wire.OrphanCheck{Ruling: localcommit.MustWait, Cause: wire.OrphanUnchecked, Service: q.DecidedBy, Error: "status 503"}
	return check, r.record("CheckOrphan", q)
}

func TestJointCheckNeedsItsDecider(t *testing.T) {
	s := newWithLogins(t, &fake{}, Logins{})
	const check = "POST " + someTransaction + "/check"
	const cluster = `"decider_cluster":"0123456789abcdef0123456789abcdef"`
	const byDigest = `"decider_digest":"0123456789ab",` + cluster
	for _, body := range []string{
		`{"identity":"ab"}`, `{"decided_by":"pay","probe":true}`, `{"decided_by":"pay","identity":"a'b"}`,
		`{"decided_by":"pay","identity":"` + strings.Repeat("a", 65) + `"}`,
		`{"decided_by":"pay","identity":"ab","xa":true}`, `{"decider_digest":"0123456789ab"}`, `{` + cluster + `}`,
		`{"decider_digest":"ab",` + cluster + `}`, `{"decided_by":"pay",` + byDigest + `}`, `{"probe":true,` + byDigest + `}`,
	} {
		s.expect(t, 400, "register", check, body)
	}
	// An agent may register only its own service, but any service may decide its branches.
	s.expect(t, 200, "register", check, `{"decided_by":"pay","identity":"ab"}`)
	s.expect(t, 200, "register", check, `{`+byDigest+`}`)
}
