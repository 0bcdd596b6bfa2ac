//go:build integration

package ways

import (
	"os"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// guarantees are the rows of the table in docs/internals/testing.md.
var guarantees = []struct {
	name     string
	scenario func(*cell)
}{
	{"atomic", atomicAcrossKilledLeaders},
	{"id", repeatedIDRunsOnce},
	{"key", repeatedKeyRunsOnce},
	{"follower", followersRespondLikeTheLeader},
	{"serial", serializableAcrossShards},
	{"undo", actionIsUndone},
	{"validate", messageIsValidated},
	{"order", messagesFollowCommitsInOrder},
	{"hazard", hazardHoldsMessages},
	{"drain", drainLetsTransactionsFinish},
}

func TestWays(t *testing.T) {
	s := startSystem(t)
	for _, g := range guarantees {
		for _, w := range ways {
			if !t.Run(g.name+"/"+w.name, func(t *testing.T) { g.scenario(s.newCell(t, w)) }) {
				return // its open transactions would make later cells fail too
			}
		}
	}
}

func TestManualListsEveryCell(t *testing.T) {
	page, err := os.ReadFile("../../../../docs/internals/testing.md")
	testkit.NoError(t, err)
	_, section, _ := strings.Cut(string(page), "## Guarantees by way in\n")
	section, _, _ = strings.Cut(section, "\n#")
	subtest := regexp.MustCompile("\\| `([a-z]+/[a-z]+)`")
	var got, want [][]string
	for line := range strings.Lines(section) {
		if strings.HasPrefix(line, "| ") {
			var row []string
			for _, match := range subtest.FindAllStringSubmatch(line, -1) {
				row = append(row, match[1])
			}
			got = append(got, row)
		}
	}
	want = append(want, nil) // the header names no test
	for _, g := range guarantees {
		var row []string
		for _, w := range ways {
			row = append(row, g.name+"/"+w.name)
		}
		want = append(want, row)
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("the table lists\n%v\nbut TestWays runs\n%v", got, want)
	}
}
