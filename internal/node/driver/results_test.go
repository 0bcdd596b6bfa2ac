package driver_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// resultsOf describes the results of each branch.
func resultsOf(t wire.Transaction) string {
	var list []string
	for _, b := range t.Branches {
		list = append(list, map[bool]string{false: fmt.Sprintf("%s%s", b.Results, b.Result), true: "omitted"}[b.Omitted])
	}
	return strings.Join(list, " ")
}

func TestOnlyTheOwnerOfAKeyGetsArchivedResults(t *testing.T) {
	s := startArchiving(t, 2, true)
	s.registerShop()
	shop := wire.WithCaller(t.Context(), wire.Caller{Name: "shop"})
	auditor := wire.WithCaller(t.Context(), wire.Caller{Name: "auditor", Others: true})
	submission := func(id, key string) wire.Submission {
		sub := keyed(id, key)
		sub.Operations[1] = shopAction("book", 2)
		return sub
	}
	const whole, flagged = `[{"n":9007199254740993}] []"xx"`, "omitted omitted"
	withKey, withoutKey := submission(s.oldIDFor(orderKey), orderKey), submission(s.oldID(), "")
	for _, sub := range []wire.Submission{withKey, withoutKey} {
		if got := resultsOf(s.must(s.driver.Submit(shop, sub))); got != whole {
			t.Fatalf("the first response has %s", got)
		}
		s.awaitArchived(sub.ID)
	}
	s.restart()

	for what, c := range map[string]struct {
		got  wire.Transaction
		want string
	}{
		"a replay of the key":     {s.must(s.driver.Submit(shop, submission("", orderKey))), whole},
		"a retry of the id":       {s.must(s.driver.Submit(shop, withKey)), whole},
		"the owner's lookup":      {s.must(s.driver.Transaction(shop, withKey.ID)), whole},
		"the outcome of the key":  {*testkit.Value(s.driver.KeyOutcome(shop, orderKey))(t).Transaction, whole},
		"another identity":        {s.must(s.driver.Transaction(auditor, withKey.ID)), flagged},
		"a retry without any key": {s.must(s.driver.Submit(shop, withoutKey)), flagged},
		"the owner's search": {
			testkit.Value(s.driver.Search(shop, wire.SearchQuery{IdempotencyKey: orderKey}))(t).Transactions[0], flagged,
		},
	} {
		if got := resultsOf(c.got); got != c.want || !c.got.Archived {
			t.Errorf("%s has %s, want %s; archived: %t", what, got, c.want, c.got.Archived)
		}
	}
	exported := testkit.Value(s.driver.ExportHistory(shop, wire.ExportQuery{}))(t).Records
	if len(exported) != 2 || resultsOf(exported[0]) != flagged || resultsOf(exported[1]) != flagged {
		t.Errorf("the export has %+v", exported)
	}
}
