//go:build integration

package main

import (
	"maps"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	printedCommand = regexp.MustCompile(`\$ assent (.*)`)
	printedRepair  = regexp.MustCompile(`(Repeat its work|Reverse it) at ([a-z, ]+)\.`)
	printedOrder   = regexp.MustCompile(`order=(o\d+)`)
)

// followAdvice does literally what the list prints, and knows nothing else about the restore. It returns the action that the
// list has named for each order, in the order of the steps.
func (s *smallShop) followAdvice() map[string]string {
	s.t.Helper()
	steps, repaired := map[string]string{}, map[string]bool{}
	s.await("the list to be resolved", func() bool {
		_, list := s.try("recovery list")
		for paragraph := range strings.SplitSeq(list, "\n\n") {
			_, advice, _ := strings.Cut(paragraph, "What to do")
			action, _, _ := strings.Cut(strings.TrimSpace(advice), ":")
			if action == "compare" {
				s.t.Fatalf("the list leaves the decision to the operator:\n%s", paragraph)
			}
			for _, order := range printedOrder.FindAllStringSubmatch(paragraph, -1) {
				name := order[1]
				if action != "wait" && !strings.HasSuffix(steps[name], action) {
					steps[name] = strings.TrimSpace(steps[name] + " " + action)
				}
				if repair := printedRepair.FindStringSubmatch(advice); repair != nil && !repaired[name] {
					repaired[name] = true
					s.repair(name, repair[1] == "Reverse it", repair[2])
				}
			}
			for _, command := range printedCommand.FindAllStringSubmatch(paragraph, -1) {
				if strings.HasPrefix(command[1], "recovery resolve") {
					s.says("recovery resolve --count 1000 --reason wrong", exitRefused, "not 1000")
				}
				s.printed += s.says(strings.ReplaceAll(command[1], "TEXT", "restored"), exitOK)
			}
		}
		return strings.Contains(list, "No transaction is in question")
	})
	return steps
}

func (s *smallShop) repair(order string, reverse bool, services string) {
	s.t.Helper()
	for service := range strings.SplitSeq(services, " and ") {
		s.exec(service, "UPDATE supply SET amount = amount + $1 WHERE name = $2", map[bool]int{true: 1, false: -1}[reverse], order)
	}
}

// awaitFindings returns once the status has all the texts, and checks that it leads to the list.
func (s *smallShop) awaitFindings(texts ...string) {
	s.t.Helper()
	for _, text := range texts {
		s.await(text, func() bool { _, status := s.try("status"); return strings.Contains(status, text) })
	}
	s.says("status", exitCritical, "$ assent recovery list")
}

// audit checks that exactly the given orders are stored, paid and taken from the stock, and that nothing is left to do.
func (s *smallShop) audit(orders string) {
	s.t.Helper()
	for _, service := range shopServices {
		s.says("service verify "+service, exitOK, " 0 lost")
		if got := s.books(service); got != orders {
			s.t.Errorf("%s has %q, want %q", service, got, orders)
		}
		if open := s.value(service, "SELECT count(*) FROM assent_outcome WHERE state = 'prepared'"); open != "0" {
			s.t.Errorf("%s still has %s reservations", service, open)
		}
	}
	s.await("the status OK", func() bool { code, _ := s.try("status"); return code == exitOK })
	s.says("recovery list", exitOK)
}

// The backup of the databases has order 1 complete, order 2 stored and reserved, order 3 only reserved, and lacks order 4.
func TestFollowingTheAdviceBalancesTheBooksAfterADatabaseRestore(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		restored, findings []string
		steps              map[string]string
		orders             string
	}{
		"one database": {
			[]string{"payments"},
			[]string{"payments has lost 1 commit", "payments holds 2 prepared"},
			map[string]string{"o2": "commit", "o3": "commit", "o4": "repeat"},
			"o1 o2 o3 o4",
		},
		"the orders and the money": {
			[]string{"shop", "payments"},
			[]string{"shop has lost 2 commits", "payments holds 2 prepared", "local commit is lost"},
			map[string]string{"o2": "commit", "o3": "cancel reverse", "o4": "reverse"},
			"o1 o2",
		},
		"a server with all three": {
			shopServices,
			[]string{"shop has lost 2 commits", "payments holds 2 prepared", "local commit is lost"},
			map[string]string{"o2": "commit", "o3": "cancel review", "o4": "review"},
			"o1 o2",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := openSmallShop(t, "1h", c.restored...)
			s.reserve(1).complete()
			stored, reserved := s.reserve(2).store(), s.reserve(3)
			restore := s.server.Backup(t)
			stored.commit("completed")
			reserved.complete()
			s.reserve(4).complete()
			restore()
			for _, service := range c.restored { // spares the wait for the periodic comparison and sweep
				s.await("the agent "+service, func() bool { code, _ := s.try("service verify " + service); return code == exitFailed })
				s.try("service wake " + service)
			}
			s.awaitFindings(c.findings...)
			if c.restored[0] == "shop" {
				s.checkLostOrderIsNotPaid(reserved.id)
			}
			if got := s.followAdvice(); !maps.Equal(got, c.steps) {
				t.Errorf("the steps were %v, want %v", got, c.steps)
			}
			s.audit(c.orders)
			if len(c.restored) == 2 {
				s.says("audit", exitOK, "at payments to be canceled; kept their commit: stock")
			}
		})
	}
}

// checkLostOrderIsNotPaid tries the commands that the list does not advise.
func (s *smallShop) checkLostOrderIsNotPaid(id string) {
	s.t.Helper()
	s.says("service verify shop --list", exitFailed, "payments:prepared", "payments:lost")
	s.says("recovery commit "+id+" --reason mistake", exitRefused, "NOT_ADVISED")
	s.says("recovery resolve --count 2 --reason early", exitRefused, "cannot be resolved yet")
	code, _, errText := assent(s.t, "", "agent", "finish", "--dsn", s.server.DSN("payments"), "--coordinator", s.url, "--commit", id)
	if code != exitRefused || !strings.Contains(errText, "has lost its local commit") {
		s.t.Errorf("agent finish --commit: exit code %d, %s", code, errText)
	}
}

func TestFollowingTheAdviceBalancesTheBooksAfterAClusterRestore(t *testing.T) {
	t.Parallel()
	s := openSmallShop(t, "1s", shopServices...)
	// The backup has order 1 as committing and order 2 as undecided. The old cluster ends both, and their records are cleaned up.
	committing, undecided := s.reserve(1).store(), s.reserve(2)
	committing.backUpWhileCommitting()
	undecided.complete()
	number := 10
	s.await("the clean-up", func() bool { // calls carry the watermark
		number++
		s.reserve(number).complete()
		const rows = " WHERE txn IN ($1, $2)"
		return s.value("payments", "SELECT count(*) FROM assent_outcome"+rows, committing.id, undecided.id) == "0" &&
			s.value("shop", "SELECT count(*) FROM assent_local.decision"+rows, committing.id, undecided.id) == "0"
	})
	// The backup lacks these two, and they leave orphans.
	s.reserve(3).store()
	s.reserve(4)
	orders := s.books("shop")

	s.stopNode()
	s.restoreCluster()
	s.awaitFindings("notice: The old cluster had already ended", "restored transaction", "backup lacks")
	s.await("the sweep", func() bool {
		const open = "SELECT count(*) FROM assent_outcome WHERE state = 'prepared'"
		return s.value("payments", open) == "0" && s.value("stock", open) == "0"
	})
	if _, status := s.try("status"); strings.Contains(status, "as decided") {
		t.Errorf("the status reports a hazard:\n%s", status)
	}
	s.says("txn get "+committing.id, exitOK, `"name":"o1"`)
	s.says("recovery list", exitFailed, "neither proves nor excludes")
	if got, want := s.followAdvice(), map[string]string{"o1": "none", "o2": "review"}; !maps.Equal(got, want) {
		t.Errorf("the steps were %v, want %v", got, want)
	}
	if !strings.Contains(s.printed, `{"receipt":"o2"}`) {
		t.Errorf("the message of the aborted order was not printed: %s", s.printed)
	}
	s.audit(orders)
}

// The response "unknown" is the same as after a clean-up, but the watermark has not passed the id.
func TestBranchThatIsLostTogetherWithTheClusterIsAHazard(t *testing.T) {
	t.Parallel()
	s := openSmallShop(t, "1h", "payments")
	restorePayments := s.server.Backup(t)
	order := s.reserve(1).store()
	order.backUpWhileCommitting()
	s.stopNode()
	restorePayments()
	s.restoreCluster()
	s.awaitFindings("payments did not end a transaction as decided")
	s.awaits(order.id, "held")
	if got, want := s.followAdvice(), map[string]string{"o1": "repeat"}; !maps.Equal(got, want) {
		t.Errorf("the steps were %v, want %v", got, want)
	}
	s.await("the held receipt", func() bool {
		return strings.Contains(s.says("txn get "+order.id+" -o json", exitOK), `"service":"mail","state":"done"`)
	})
	s.audit("o1")
}

// passRetention places orders until the shard has forgotten the first few. Their calls have then told the services to clean up
// all earlier orders.
func (s *smallShop) passRetention() {
	s.t.Helper()
	const few = 15
	var ids []string
	s.await("the shard to forget orders", func() bool {
		ids = append(ids, s.reserve(100+len(ids)).complete().id)
		return len(ids) > few && strings.Contains(s.says("txn get "+ids[few]+" -o json", exitOK), `"archived":true`)
	})
}

// Stock is not restored, so it has no lost commit of its own.
func TestUnresolvedEntryKeepsItsEvidence(t *testing.T) {
	t.Parallel()
	s := openSmallShop(t, "1s", "shop", "payments")
	order := s.reserve(1)
	restore := s.server.Backup(t)
	order.complete()
	restore()
	s.await("the loss", func() bool { _, out := s.try("service verify shop"); return strings.Contains(out, " 1 lost") })
	s.await("the cancel", func() bool {
		code, _ := s.try("recovery cancel " + order.id + " --kept stock --reason restored")
		return code == exitOK
	})
	s.passRetention()
	s.says("recovery list", exitFailed, "payments: rolled back, stock: committed", "Reverse it at stock.", `stock: [{"amount":1,"name":"o1","op":"take"}]`)
	s.awaitFindings("hold back the clean-up")
}

func TestRestoredTransactionKeepsItsEvidence(t *testing.T) {
	t.Parallel()
	s := openSmallShop(t, "1s", shopServices...)
	order := s.reserve(1)
	s.says("backup --out "+filepath.Join(s.dir, "backup"), exitOK)
	s.stopNode()
	s.restoreCluster()
	s.await("the abort", func() bool {
		s.try("txn rollback " + order.id)
		_, list := s.try("recovery list")
		return strings.Contains(list, "None of its databases")
	})
	s.passRetention()
	s.says("recovery list", exitFailed, "payments: rolled back, stock: rolled back", "None of its databases")
}
