//go:build servers

package guards

import (
	"bytes"
	"context"
	"io"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/test/support/mysqltest"
	"github.com/assent-tx/assent/internal/test/support/proxytest"
	"github.com/assent-tx/assent/participant"
)

// The agent prepares the guards of own votes. They must notice a dump, whatever a proxy does with them.
func TestMySQLPreparedGuards(t *testing.T) {
	my := mysqltest.Start(t, mysqltest.Options{Binlog: true})
	for name, rewrite := range map[string]struct{ from, to string }{
		"prepared": {"EXECUTE assent_", "EXECUTE assent_"},
		"lost":     {"EXECUTE assent_", "EXECUTE absent_"},
		"refused":  {"PREPARE assent_", "INVALID assent_"},
	} {
		var rewritten atomic.Int64
		proxy := proxytest.Intercept(t, my.Address, func(context.Context, io.Writer) proxytest.Filter {
			return func(toServer bool, chunk []byte) proxytest.Verdict {
				if at := bytes.Index(chunk, []byte(rewrite.from)); toServer && at >= 0 {
					copy(chunk[at:], rewrite.to)
					rewritten.Add(1)
				}
				return proxytest.Forward
			}
		})
		e := &engine{
			kind: "mysql", driver: "mysql", check: localcommit.MySQLCheck, placeholder: "?", dialect: participant.MySQL(),
			admin: my.Open(t, ""), prepareOwn: prepareOwnXA,
			dsn: func(database string) string {
				return strings.Replace(my.DSN(database), my.Address, proxy.Address, 1) + "?tls=false"
			},
		}
		t.Run(name, func(t *testing.T) {
			f := e.newFixture(t)
			vote := path{name: "own vote", want: "yes", arrange: func(f *fixture) call { return ownVote(f, f.ownBranch()) }}
			if got, err := vote.arrange(f)(t.Context()); err != nil || got != vote.want {
				t.Fatalf("vote = %q, %v; want %s", got, err, vote.want)
			}
			if rewritten.Load() == 0 {
				t.Fatalf("the agent has not sent %q", rewrite.from)
			}
			f.rejects([]path{vote}, "TABLES_INCOMPLETE.*effect", func(f *fixture) {
				f.awaitNextSecond()
				f.reload("assent_cluster")
				f.awaitNextSecond() // the next lookup is then due
			}, func(f *fixture) { f.reload("effect") })
		})
	}
}
