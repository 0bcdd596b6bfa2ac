package lock

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// TestScenarios runs testdata/scenario/*; `go test -run Scenarios -rewrite` updates the expected
// output. Owners are t1, t2, ...; the table's invariants are checked after each command.
//
//	claim t1 at=10        normalizes and claims the needs below it, one "MODE key" per line
//	extend t1 at=10       like claim, for a later step
//	abandon t1            cancels t1's wait, and prints the owners that woke
//	cycle                 prints the next deadlock and its victim
//	wound-wait            enables wound-wait
//	wound [sealed=t1]     prints the next wait of an older claim for a younger, unsealed one
//	wound-of t1           prints an older claim that waits for t1
//	restart t1            releases and reclaims t1's locks, and prints the owners that woke
//	list [after=K] [max=N] [prefix=P] [waited]   prints keys with holder and waiter counts
//	release t1 bank       releases t1's locks in one service, and prints the owners that woke
//	drop t1               removes t1's claim, and prints the owners that woke
//	waiting t1 [max=N]    prints the lock that t1 waits for, and up to N blockers (default 8)
//	contended t1 bank     reports whether any claim waits for t1's locks in the service
//	normalize             prints the normalized needs
//	print                 prints the whole table
//	snapshot-restore      replaces the table with one restored from its snapshot
func TestScenarios(t *testing.T) {
	datadriven.Walk(t, "testdata/scenario", func(t *testing.T, path string) {
		table := NewTable()
		names := strings.NewReplacer() // ids back to t1, t2, ...
		known := []string{}
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			owner := func() txnid.ID {
				name := d.CmdArgs[0].Key
				n, err := strconv.ParseUint(strings.TrimPrefix(name, "t"), 10, 48)
				if err != nil {
					d.Fatalf(t, "owner %q", name)
				}
				id := txnid.Floor(n)
				known = append(known, id.String(), name)
				names = strings.NewReplacer(known...)
				return id
			}
			needs := func() (set []Need) {
				for line := range strings.Lines(d.Input) {
					mode, key, _ := strings.Cut(strings.TrimSpace(line), " ")
					if m, ok := ParseMode(mode); ok {
						set = append(set, Need{Key: key, Mode: m})
					}
				}
				return Normalize(set)
			}
			woke := func(ids []txnid.ID) string {
				if len(ids) == 0 {
					return "woke nobody\n"
				}
				return names.Replace(fmt.Sprintln("woke", ids))
			}
			var out string
			switch d.Cmd {
			case "claim":
				id := owner()
				var at uint64
				d.ScanArgs(t, "at", &at)
				if table.Claim(id, at, needs()) {
					out = "granted\n"
				} else {
					need, _, _ := table.Waiting(id, 0)
					out = fmt.Sprintf("waits for %s %s\n", need.Mode, need.Key)
				}
			case "extend":
				id := owner()
				var at uint64
				d.ScanArgs(t, "at", &at)
				if table.Extend(id, at, needs()) {
					out = "granted\n"
				} else {
					need, _, _ := table.Waiting(id, 0)
					out = fmt.Sprintf("waits for %s %s\n", need.Mode, need.Key)
				}
			case "abandon":
				out = woke(table.Abandon(owner(), nil))
			case "restart":
				granted, woken := table.Restart(owner(), nil)
				out = fmt.Sprintf("granted %v, %s", granted, woke(woken))
			case "cycle":
				cycle := table.NextCycle()
				for _, w := range cycle {
					out += names.Replace(fmt.Sprintf("%s waits for %s %s behind %s\n", w.Owner, w.Mode, w.Key, w.For))
				}
				if cycle == nil {
					out = "none\n"
				} else {
					out += names.Replace(fmt.Sprintf("victim %s\n", table.Victim(cycle)))
				}
			case "wound-wait":
				table.WoundWait()
				out = "ok\n"
			case "wound", "wound-of":
				var w Wait
				var found bool
				if d.Cmd == "wound" {
					sealed := ""
					d.MaybeScanArgs(t, "sealed", &sealed)
					w, found = table.NextWound(func(id txnid.ID) bool { return names.Replace(id.String()) != sealed })
				} else {
					w, found = table.WoundOf(owner())
				}
				if out = "none\n"; found {
					out = names.Replace(fmt.Sprintf("%s waits for %s %s behind %s\n", w.Owner, w.Mode, w.Key, w.For))
				}
			case "list":
				after, prefix, limit := "", "", 100
				d.MaybeScanArgs(t, "after", &after)
				d.MaybeScanArgs(t, "prefix", &prefix)
				d.MaybeScanArgs(t, "max", &limit)
				waited := d.HasArg("waited")
				var keys []string
				for key, waiters := range table.Each {
					if key >= above(after) && strings.HasPrefix(key, prefix) && (!waited || waiters > 0) {
						keys = append(keys, key)
					}
				}
				slices.Sort(keys)
				for _, key := range keys[:min(limit, len(keys))] {
					n, _ := table.At(key)
					out += fmt.Sprintf("%s: %d hold, %d wait\n", n.Key, len(n.Holders), len(n.Waiters))
				}
			case "release":
				out = woke(table.Release(owner(), d.CmdArgs[1].Key, nil))
			case "drop":
				out = woke(table.Drop(owner(), nil))
			case "waiting":
				limit := 8
				d.MaybeScanArgs(t, "max", &limit)
				need, blockers, ok := table.Waiting(owner(), limit)
				if !ok {
					out = "waits for nothing\n"
					break
				}
				out = names.Replace(fmt.Sprintf("%s %s behind %v\n", need.Mode, need.Key, blockers))
			case "contended":
				out = fmt.Sprintln(table.Contended(owner(), d.CmdArgs[1].Key))
			case "normalize":
				for _, n := range needs() {
					out += fmt.Sprintf("%-3s %s\n", n.Mode, n.Key)
				}
			case "print":
				out = names.Replace(table.String())
				if out == "" {
					out = "empty\n"
				}
			case "snapshot-restore":
				before := table.AppendSnapshot(nil)
				table = NewTable()
				if _, err := table.Restore(SnapshotVersion, before); err != nil {
					d.Fatalf(t, "%v", err)
				}
				if !bytes.Equal(table.AppendSnapshot(nil), before) {
					d.Fatalf(t, "the restored table has another snapshot")
				}
				out = "ok\n"
			default:
				d.Fatalf(t, "unknown command %q", d.Cmd)
			}
			if err := table.Check(); err != nil {
				d.Fatalf(t, "%v", err)
			}
			return out
		})
	})
}

// above returns the smallest string greater than key, or "" if key is empty.
func above(key string) string {
	if key == "" {
		return ""
	}
	return key + "\x00"
}
