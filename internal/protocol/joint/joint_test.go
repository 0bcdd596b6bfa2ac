package joint

import (
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/localcommit"
)

const (
	cluster = "0123456789abcdef0123456789abcdef"
	id      = "01900000-0000-7000-8000-000000000001"
)

var (
	orders = Database{cluster, "orders-db", strings.Repeat("a", 32)}
	ledger = Database{cluster, "ledger-db", strings.Repeat("b", 32)}
)

func TestStoredFormats(t *testing.T) {
	const scope = "93aee1b97b-9633c40e41bf"
	const gid = "assent-joint:" + cluster + ":" + id + ":9633c40e41bf:orders-db:aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa"
	if got := Scope(orders, ledger); got != scope {
		t.Errorf("scope %s, want %s", got, scope)
	}
	if prefix, digests, ok := ParseScope(scope); !ok || prefix != orders.ScopePrefix() || !slices.Equal(digests, []string{ledger.Digest()}) {
		t.Errorf("ParseScope = %q, %q, %v", prefix, digests, ok)
	}
	name := Name{Decider: orders, ID: id, Branch: ledger.Digest()}
	if got, ok := ParseName(gid); !ok || got != name || name.String() != gid {
		t.Errorf("ParseName = %v, %v; String = %s", got, ok, name)
	}
}

func TestLongestFormsFitTheServers(t *testing.T) {
	const maxScopeBytes, maxNameBytes = 64, 199 // on MySQL, and on PostgreSQL
	scope := Scope(orders, slices.Repeat([]Database{ledger}, MaxDatabases-1)...)
	if _, digests, _ := ParseScope(scope); len(scope) > maxScopeBytes || len(digests) != MaxDatabases-1 {
		t.Errorf("%s has %d bytes and %d digests", scope, len(scope), len(digests))
	}
	longest := Database{cluster, strings.Repeat("s", localcommit.MaxDeciderBytes), orders.Identity}
	if name := (Name{Decider: longest, ID: id, Branch: ledger.Digest()}).String(); len(name) > maxNameBytes {
		t.Errorf("%s has %d bytes", name, len(name))
	}
}

func TestParseScopeRejectsOtherMarks(t *testing.T) {
	for _, scope := range []string{
		"", localcommit.Scope("orders-db", "00000001-1"), localcommit.OwnScope("orders-db", "00000001-1", cluster, orders.Identity),
		"93aee1b97b-", "93aee1b97b-9633c40e41b", "93AEE1B97B", Scope(orders, slices.Repeat([]Database{ledger}, MaxDatabases)...),
	} {
		if _, _, ok := ParseScope(scope); ok {
			t.Errorf("%q is accepted", scope)
		}
	}
}

func TestParseNameRejectsInvalidParts(t *testing.T) {
	valid := Name{Decider: orders, ID: id, Branch: ledger.Digest()}.String()
	for _, change := range [][2]string{
		{Prefix, "assent:"},
		{cluster, cluster[1:]},
		{id, id[1:]},
		{"-7000-", "-4000-"},
		{ledger.Digest(), "1"},
		{"orders-db", ""},
		{"orders-db", "orders'db"},
		{"orders-db", "orders:db"},
		{orders.Identity, ""},
		{orders.Identity, "a'a"},
	} {
		if gid := strings.Replace(valid, change[0], change[1], 1); gid == valid {
			t.Errorf("%q changes nothing", change)
		} else if _, ok := ParseName(gid); ok {
			t.Errorf("%s is accepted", gid)
		}
	}
}
