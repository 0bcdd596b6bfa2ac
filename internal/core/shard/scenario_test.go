package shard

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

const epochMs = 1_750_000_000_000

// TestScenarios runs testdata/scenario/*; `go test -run Scenarios -rewrite` writes
// what the shard does now. Every directive prints what it made Ready: entries by
// txn.Describe, calls, replies and notices, and when the next Tick is due if that
// has changed. Proposals wait in a queue until commit or lose. Transactions are t1,
// t2, ...: the id of tN was made N ms after the epoch. Requests are numbered 1, 2, ...
//
//	config [retained=N] [retention=MS] [open=N] [waiting=N] [appends=N] [pending=BYTES] [wakeups=N]
//	                              a new shard with other limits, before anything else
//	lead [term=T] [level=L]       the next term, or T; of members that know L       follow
//	raise                         by now every member knows the highest level
//	commit [n=N]                  the N oldest proposals (1) are applied; all=true: until none is left
//	stale                         the oldest proposal is appended in a later term: needs a lead before
//	lose                          all proposals are lost
//	submit tN a b [X|S key]... [one-phase] [commutes] [wait=completed|default|none] [body=N] [timeout=MS] [awaits]
//	       [undoable=SERVICE|tombstone=SERVICE|follows=SERVICE [after=(BRANCH, ...)] [delay=MS] [attempts=N]]...
//	as [name=N] [others] [orphans] [reason=R]
//	                              who makes the requests from here on
//	open tN [check=SERVICE] [retry=tM]     seal tN         heartbeat tN
//	enlist tN STEP ...            likewise, with [now] behind an action
//	rollback tN                   get tN                   resolve tN [run|drop]
//	settle tN BRANCH committed|rolled_back [force] [dry]
//	cancel REQUEST tN|SERVICE     put-service NAME [one_phase]   delete-service NAME
//	answer tN BRANCH KIND [attempt=N]
//	                              the response to the branch's last call: yes, no, read_only, ok,
//	                              unknown, committed, rolled_back, lost (indefinite), unreached,
//	                              down (no instance is reachable), done, refused;
//	                              prepare: to its last prepare, regardless of later calls
//	       [timeout] [retry-after=MS] [retryable] [code] [definite] [resent] [unusable] [secret] [large] [huge]
//	       [took=MS] [cause=CAUSE] [checked]
//	retry tN BRANCH               release
//	after MS                      time passes, then a Tick
//	wake                          time passes until the Tick that is due
//	crash                         a new shard replays the log; snapshot=true: from a snapshot
//	print                         state and memory
func TestScenarios(t *testing.T) {
	datadriven.Walk(t, "testdata/scenario", func(t *testing.T, path string) {
		s := newScenario(scenarioDefaults())
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			before := s.wakeUs
			s.out.Reset()
			s.run(t, d)
			if err := s.sh.State().Check(); err != nil {
				d.Fatalf(t, "%v", err)
			}
			if s.wakeUs != before && s.wakeUs != 0 {
				fmt.Fprintf(&s.out, "tick due in %s ms\n", strconv.FormatFloat(float64(s.wakeUs-s.nowUs)/1000, 'f', -1, 64))
			}
			if s.out.Len() == 0 {
				return "nothing\n"
			}
			return s.short(s.out.String())
		})
	})
}

type scenario struct {
	cfg      Config
	sh       *Shard
	term     uint64
	nowUs    int64
	wakeUs   int64
	log      [][2]any // term, entry
	proposed [][]byte
	calls    map[string]Call // the last one of each branch
	token    Token
	caller   Caller
	asking   bool // the next event is a request
	out      strings.Builder
}

// scenarioDefaults proposes every entry immediately, so that each step prints all its effects.
func scenarioDefaults() Config {
	cfg := DefaultConfig()
	cfg.OverlapCommands = 0
	return cfg
}

func newScenario(cfg Config) *scenario {
	cfg.Node = "n"
	cfg.ForgetCheckIntervalUs, cfg.HashCheckIntervalUs = 3_600_000_000, 0
	return &scenario{cfg: cfg, sh: New(cfg), calls: map[string]Call{}}
}

func testID(n int) txnid.ID {
	return txnid.New(epochMs+uint64(n), [10]byte{9: byte(n)})
}

func (s *scenario) short(text string) string {
	for n := range 128 {
		text = strings.ReplaceAll(text, testID(n).String(), "t"+strconv.Itoa(n))
	}
	return text
}

func (s *scenario) time() Time {
	return Time{MonoUs: s.nowUs, WallMs: epochMs + uint64(s.nowUs/1000)}
}

func (s *scenario) step(ev Event) {
	if s.asking && s.caller != (Caller{}) {
		ev = &WithCaller{Token: s.token, Caller: s.caller, Request: ev}
	}
	s.asking = false
	s.sh.Step(s.time(), ev)
	s.act()
}

func (s *scenario) act() {
	rd := s.sh.Ready()
	for _, entry := range rd.Entries {
		s.proposed = append(s.proposed, entry)
		lines, err := txn.Describe(entry)
		if err != nil {
			lines = []string{err.Error()}
		}
		fmt.Fprintf(&s.out, "propose [%s]\n", strings.Join(lines, "; "))
	}
	for i := range rd.Calls {
		c := &rd.Calls[i]
		s.calls[fmt.Sprintf("%s/%d", c.ID, c.Branch)] = *c
		if c.Phase == PhasePrepare {
			s.calls[fmt.Sprintf("%s/%d prepare", c.ID, c.Branch)] = *c
		}
		fmt.Fprintf(&s.out, "call %s %s/%d at %s, attempt %d of term %d", c.Phase, c.ID, c.Branch, c.Service, c.Attempt, c.Term)
		if c.OnePhase {
			s.out.WriteString(", one phase")
		}
		if c.Timeouts > 0 {
			fmt.Fprintf(&s.out, ", after %d timeouts", c.Timeouts)
		}
		if c.Phase == PhaseUndo {
			fmt.Fprintf(&s.out, ", result %s", c.Result)
		}
		if !c.Forgotten.IsZero() {
			fmt.Fprintf(&s.out, ", forgotten below %d ms", int64(c.Forgotten.UnixMs())-epochMs)
		}
		fmt.Fprintln(&s.out)
	}
	for i := range rd.Replies {
		s.out.WriteString(replyText(&rd.Replies[i]))
	}
	for i := range rd.Notices {
		s.out.WriteString(noticeText(&rd.Notices[i]))
	}
	s.wakeUs = rd.WakeAtUs
	s.sh.Advance()
}

func replyText(r *Reply) string {
	text := fmt.Sprintf("reply %d:", r.Token)
	if r.Err != nil {
		text += fmt.Sprintf(" %s (%s)", r.Err.Code, r.Err.Message)
	}
	if v := r.View; v != nil {
		text += fmt.Sprintf(" %s %s", v.Txn.ID, v.Txn.Status)
		if v.Txn.Abort != nil {
			text += fmt.Sprintf(" (%s: %s)", v.Txn.Abort.Reason, v.Txn.Abort.Message)
		}
		for i := range v.Branches {
			text += fmt.Sprintf(" [%s %s", v.Txn.Branches[i].Service, v.Txn.Branches[i].Status)
			if b := &v.Branches[i]; b.Vote != Indefinite {
				text += " " + b.Vote.String()
			}
			if b := &v.Branches[i]; b.RetryMs != 0 {
				text += fmt.Sprintf(" again at %d ms", int64(b.RetryMs)-epochMs)
			}
			text += "]"
		}
		for _, ticket := range v.BranchTickets {
			text += fmt.Sprintf(" ticket of %d for %d ms in term %d", ticket.Branch, ticket.TimeoutMs, ticket.Term)
		}
		if v.MarkToken != "" {
			text += " with the mark"
		}
		if v.WaitKey != "" {
			text += fmt.Sprintf(" waits for %s %s behind %v", v.WaitMode, v.WaitKey, v.WaitsFor)
		}
		if v.Repeated {
			text += " repeated"
		}
		if len(v.Releases) > 0 {
			text += fmt.Sprintf(" releases %v", v.Releases)
		}
	}
	if v := r.Service; v != nil {
		text += fmt.Sprintf(" service %s generation=%d open=%d removed=%t", v.Service.Name, v.Service.Generation, v.Open, v.Removed)
	}
	if w := r.WakeResult; w != nil {
		text += fmt.Sprintf(" asked=%d answered=%d %s", w.Called, w.Responded, w.Error)
	}
	return strings.TrimSuffix(text, " ") + "\n"
}

func (s *scenario) health(service string) string {
	at := func(ms uint64) string {
		if ms == 0 {
			return "never"
		}
		return strconv.FormatInt(int64(ms)-epochMs, 10) + " ms"
	}
	h := s.sh.Health(service)
	return fmt.Sprintf("answered: %s; failures: %d, first: %s, last: %s: %q; asked: %d; paused: %d, next: %s\n",
		at(h.RespondedMs), h.Failures, at(h.FailingMs), at(h.FailedMs), h.LastError, h.InFlight, h.InBackoff, at(h.RetryMs))
}

func noticeText(n *Notice) string {
	switch n.Kind {
	case NoticeLeading:
		return fmt.Sprintf("notice: leads, %d open\n", n.N)
	case NoticeFollowing:
		return "notice: follows\n"
	case NoticeRetry:
		return fmt.Sprintf("notice: retry %s of %s at %s, failure %d: %s\n", n.Phase, n.ID, n.Service, n.N, n.Text)
	case NoticeHazard:
		return fmt.Sprintf("notice: hazard %s at %s: %s\n", n.ID, n.Service, n.Text)
	case NoticeStaleEntry:
		return "notice: stale entry\n"
	case NoticeIgnored:
		return fmt.Sprintf("notice: decision ignored %s\n", n.ID)
	case NoticeSettled:
		return fmt.Sprintf("notice: %s settled at %s as %s\n", n.ID, n.Service, n.Text)
	case NoticeEnded:
		return fmt.Sprintf("notice: ended %s, committed=%t\n", n.ID, n.Committed)
	case NoticeBlocked:
		return fmt.Sprintf("notice: blocked %s\n", n.ID)
	case NoticeStuck:
		return fmt.Sprintf("notice: undo of %s at %s is stuck: %s\n", n.ID, n.Service, n.Text)
	case NoticeDelivered:
		return fmt.Sprintf("notice: %s at %s after its commit: %s in %d calls\n", n.ID, n.Service, n.Text, n.N)
	case NoticeService:
		return fmt.Sprintf("notice: service %s %s\n", n.Service, n.Text)
	}
	return ""
}

func (s *scenario) commit() {
	entry := s.proposed[0]
	s.proposed = s.proposed[1:]
	s.apply(entry)
}

func (s *scenario) apply(entry []byte) {
	s.log = append(s.log, [2]any{s.term, entry})
	if err := s.sh.Apply(s.time(), uint64(len(s.log)), s.term, entry); err != nil {
		fmt.Fprintf(&s.out, "halts: %v\n", err)
	}
	s.act()
}

func (s *scenario) run(t *testing.T, d *datadriven.TestData) {
	arg := func(i int) string {
		if i < len(d.CmdArgs) {
			return d.CmdArgs[i].Key
		}
		return ""
	}
	id := func(text string) txnid.ID {
		n, err := strconv.Atoi(strings.TrimPrefix(text, "t"))
		if err != nil {
			return txnid.ID{}
		}
		return testID(n)
	}
	next := func() Token { s.token++; s.asking = true; return s.token }
	switch d.Cmd {
	case "config":
		cfg := scenarioDefaults()
		for name, field := range map[string]*int{
			"retained": &cfg.RetainedTransactions, "open": &cfg.MaxOpenTransactions, "waiting": &cfg.MaxWaitingRequests,
			"appends": &cfg.MaxAppendsInFlight, "overlap": &cfg.OverlapCommands, "pending": &cfg.MaxPendingBytes, "wakeups": &cfg.RecoveryWakeups, "batch": &cfg.ForgetBatch,
		} {
			d.MaybeScanArgs(t, name, field)
		}
		d.MaybeScanArgs(t, "retention", &cfg.RetentionMs)
		d.MaybeScanArgs(t, "lockwait", &cfg.MaxLockWaitUs)
		*s = *newScenario(cfg)
	case "lead":
		s.term++
		d.MaybeScanArgs(t, "term", &s.term)
		var level uint32
		d.MaybeScanArgs(t, "level", &level)
		s.step(&Lead{Term: s.term, Level: level})
	case "as":
		s.caller = Caller{Others: d.HasArg("others"), Orphans: d.HasArg("orphans")}
		d.MaybeScanArgs(t, "name", &s.caller.Name)
		d.MaybeScanArgs(t, "reason", &s.caller.Reason)
	case "heartbeat":
		s.step(&Heartbeat{Token: next(), ID: id(arg(0))})
	case "space":
		s.step(&DiskSpace{Low: arg(0) == "low"})
	case "raise":
		s.step(&RaiseLevel{Level: txn.Level})
	case "follow":
		s.step(&StepDown{})
	case "commit":
		n := 1
		d.MaybeScanArgs(t, "n", &n)
		if d.HasArg("all") {
			n = 100
		}
		for ; n > 0 && len(s.proposed) > 0; n-- {
			s.commit()
		}
	case "stale":
		entry := s.proposed[0]
		s.proposed = s.proposed[1:]
		s.apply(entry)
	case "lose":
		s.proposed = nil
	case "submit":
		s.submit(t, d, id(arg(0)), next())
	case "open":
		c := txn.Open{ID: id(arg(0)), TimeoutMs: 10_000, IdleMs: 5_000}
		if d.HasArg("check") {
			c.Check = &txn.CheckAction{Generation: 1, Action: "ask", Payload: []byte(`{}`)}
			d.ScanArgs(t, "check", &c.Check.Service)
		}
		var retry string
		d.MaybeScanArgs(t, "retry", &retry)
		c.RetryOf = id(retry)
		ev := &Submit{Token: next(), ID: c.ID, RetryOf: c.RetryOf, Wait: WaitNone}
		if d.HasArg("own") {
			s.nameBranches(t, d, &c, ev)
		}
		ev.Begin = txn.AppendOpen(nil, &c)
		s.step(ev)
	case "enlist":
		s.enlist(t, d, id(arg(0)), next())
	case "seal":
		s.step(&Seal{Token: next(), ID: id(arg(0)), Wait: WaitDecided})
	case "order":
		s.step(&Order{Token: next(), ID: id(arg(0))})
	case "rollback":
		s.step(&Rollback{Token: next(), ID: id(arg(0))})
	case "get":
		s.step(&Get{Token: next(), ID: id(arg(0))})
	case "resolve":
		s.step(&Resolve{Token: next(), ID: id(arg(0)), Note: "note", AfterCommit: map[string]AfterCommitChoice{"run": RunAfterCommit, "drop": DropAfterCommit}[arg(1)], NoEffect: d.HasArg("no-effect")})
	case "settle":
		branch, _ := strconv.Atoi(arg(1))
		s.step(&Settle{Token: next(), ID: id(arg(0)), Branch: uint32(branch), Committed: arg(2) == "committed", Reason: "gone", Force: d.HasArg("force"), DryRun: d.HasArg("dry")})
	case "cancel":
		n, _ := strconv.Atoi(arg(0))
		s.step(&Cancel{Token: Token(n), ID: id(arg(1)), Name: arg(1)})
	case "put-service":
		v := &txn.Service{Name: arg(0), PrepareURL: "prepare", Capabilities: txn.Tombstone}
		if d.HasArg("one_phase") {
			v.Capabilities |= txn.OnePhase
		}
		s.step(&PutService{Token: next(), Service: v})
	case "delete-service":
		s.step(&DeleteService{Token: next(), Name: arg(0)})
	case "answer":
		of := id(arg(0)).String() + "/" + arg(1)
		if d.HasArg("prepare") {
			of += " prepare"
		}
		c, ok := s.calls[of]
		if !ok {
			d.Fatalf(t, "no call of %s/%s", arg(0), arg(1))
		}
		ev := &CallDone{ID: c.ID, Branch: c.Branch, Phase: c.Phase, Attempt: c.Attempt, Term: c.Term}
		d.MaybeScanArgs(t, "attempt", &ev.Attempt)
		d.MaybeScanArgs(t, "generation", &ev.Generation)
		kind, ok := map[string]ResponseKind{
			"yes": VoteYes, "no": VoteNo, "read_only": VoteReadOnly, "ok": Acknowledged, "unknown": ReportsUnknown,
			"committed": ReportsCommitted, "rolled_back": ReportsRolledBack, "lost": Indefinite, "unreached": Indefinite,
			"down": Indefinite, "done": Executed, "refused": Refused,
		}[arg(2)]
		if !ok {
			d.Fatalf(t, "answer %q", arg(2))
		}
		if ev.Response = kind; kind == Indefinite || kind == VoteNo || kind == Refused {
			ev.Reason = "says " + arg(2)
		}
		if kind == Executed {
			ev.Results = [][]byte{fmt.Appendf(nil, `"%s of %d"`, c.Action, c.Branch)}
		}
		if d.HasArg("huge") {
			ev.Results = [][]byte{make([]byte, txn.MaxActionResult+1)}
		}
		ev.Undelivered, ev.TimedOut = arg(2) == "unreached", d.HasArg("timeout")
		ev.Definite, ev.Resent, ev.Unusable, ev.Retryable = d.HasArg("definite"), d.HasArg("resent"), d.HasArg("unusable"), d.HasArg("retryable")
		ev.StillOpen, ev.Unreachable, ev.Checked = d.HasArg("open"), arg(2) == "down", d.HasArg("checked")
		ev.Dropped = "note"
		if d.HasArg("code") {
			ev.Code = "sold_out"
		}
		if d.HasArg("large") {
			ev.Results = [][]byte{make([]byte, txn.MaxActionResult)}
		}
		if d.HasArg("secret") {
			ev.Unmasked = []byte(`"secret"`)
		}
		d.MaybeScanArgs(t, "retry-after", &ev.RetryAfterUs)
		ev.RetryAfterUs *= 1000
		d.MaybeScanArgs(t, "took", &ev.TookUs)
		ev.TookUs *= 1000
		d.MaybeScanArgs(t, "cause", (*string)(&ev.Cause))
		s.step(ev)
	case "after":
		ms, _ := strconv.ParseInt(arg(0), 10, 64)
		s.nowUs += ms * 1000
		s.step(&Tick{})
	case "wake":
		s.nowUs = s.wakeUs
		s.step(&Tick{})
	case "ask":
		s.step(&Wake{Token: next(), Service: arg(0)})
	case "retry":
		branch, _ := strconv.Atoi(arg(1))
		s.step(&RetryBranch{Token: next(), ID: id(arg(0)), Branch: uint32(branch)})
	case "release":
		s.step(&EndPause{Token: next()})
	case "probed":
		s.step(&Probed{Service: arg(0), Error: arg(1)})
	case "health":
		s.out.WriteString(s.health(arg(0)))
	case "crash":
		s.crash(t, d)
	case "print":
		s.out.WriteString(s.sh.String())
	default:
		d.Fatalf(t, "unknown command %q", d.Cmd)
	}
}

func (s *scenario) crash(t *testing.T, d *datadriven.TestData) {
	old := s.sh
	s.sh, s.proposed, s.wakeUs = New(s.cfg), nil, 0
	if d.HasArg("snapshot") {
		var snapshot []byte
		_ = old.State().Capture().Write(func(b []byte) error {
			snapshot = append(snapshot, b...)
			return nil
		})
		if err := s.sh.Restore(snapshot); err != nil {
			d.Fatalf(t, "%v", err)
		}
		return
	}
	for i, e := range s.log {
		if err := s.sh.Apply(s.time(), uint64(i+1), e[0].(uint64), e[1].([]byte)); err != nil {
			d.Fatalf(t, "%v", err)
		}
	}
	if s.sh.State().Hash() != old.State().Hash() {
		d.Fatalf(t, "the log makes another state when it is replayed")
	}
	s.act()
}

func (s *scenario) submit(t *testing.T, d *datadriven.TestData, id txnid.ID, token Token) {
	b := txn.Begin{ID: id, Digest: [32]byte{1}, TimeoutMs: 1000}
	ev := &Submit{Token: token, ID: id, Wait: WaitDecided}
	s.parse(t, d, 1, &b, ev)
	if ev.Demand.AwaitsServices {
		ev.Demand.TimeoutMs, ev.Locks = b.TimeoutMs, b.Locks
		for _, v := range b.Branches {
			l := Lane{Service: v.Service}
			if v.Action != nil {
				l.Action = v.Action.Name
			}
			ev.Demand.Lanes = append(ev.Demand.Lanes, l)
		}
	}
	ev.Digest, ev.Begin = b.Digest, txn.AppendBegin(nil, &b)
	s.step(ev)
}

func (s *scenario) enlist(t *testing.T, d *datadriven.TestData, id txnid.ID, token Token) {
	var b txn.Begin
	s.parse(t, d, 2, &b, &Submit{})
	step, _ := strconv.Atoi(d.CmdArgs[1].Key)
	c := txn.Enlist{ID: id, Step: uint32(step), Locks: b.Locks}
	for i := range b.Branches {
		v := &b.Branches[i]
		c.Branches = append(c.Branches, txn.EnlistBranch{Service: v.Service, Generation: v.Generation})
		c.Ops = append(c.Ops, txn.EnlistOp{Branch: uint32(i), Payload: v.Ops[0], Action: v.Action, After: v.After})
	}
	s.step(&Enlist{Token: token, ID: id, Step: c.Step, Enlist: txn.AppendEnlist(nil, &c), Locks: c.Locks})
}

// nameBranches adds the first step of "open ID own BRANCHES".
func (s *scenario) nameBranches(t *testing.T, d *datadriven.TestData, c *txn.Open, ev *Submit) {
	var b txn.Begin
	s.parse(t, d, 2, &b, ev)
	c.Digest, c.Step = b.Digest, &txn.Enlist{ID: c.ID, Step: txn.FirstStep, Digest: b.Digest, Locks: b.Locks}
	for i, v := range b.Branches {
		c.Step.Branches = append(c.Step.Branches, txn.EnlistBranch{Service: v.Service, Generation: v.Generation, Own: true})
		c.Step.Ops = append(c.Step.Ops, txn.EnlistOp{Branch: uint32(i)})
	}
	ev.Digest, ev.Work, ev.Locks, ev.HasStep = b.Digest, Interactive, b.Locks, true
}

// parse reads branches and locks, from an argument on.
func (s *scenario) parse(t *testing.T, d *datadriven.TestData, from int, b *txn.Begin, ev *Submit) {
	var needs []lock.Need
	for i := from; i < len(d.CmdArgs); i++ {
		name := d.CmdArgs[i].Key
		switch {
		case name == "one-phase":
			b.OnePhase = true
		case name == "X" || name == "S":
			i++
			needs = append(needs, lock.Need{Key: d.CmdArgs[i].Key, Mode: map[string]lock.Mode{"S": lock.S, "X": lock.X}[name]})
		case name == "decided-by":
			check := &txn.Action{Name: "check", Kind: txn.Check}
			b.Branches = append(b.Branches, txn.BeginBranch{Service: d.CmdArgs[i].Vals[0], Generation: 1, Ops: [][]byte{[]byte(`null`)}, Action: check})
			b.LocalIdleMs = 5000
			ev.Demand.Decider = d.CmdArgs[i].Vals[0]
		case name == "key":
			ev.Idempotency = KeyLookup{Key: d.CmdArgs[i].Vals[0], AbsentBelow: 1}
		case name == "two-deciders":
			ev.Demand.DeciderInstances = 2
		case name == "fail-fast":
			ev.Demand.FailFast = true
			ev.Demand.Lanes = []Lane{{Service: b.Branches[0].Service}}
		case name == "awaits":
			ev.Demand.AwaitsServices = true
		case name == "commutes":
			b.Branches[0].Commuting = []uint32{0}
		case name == "order":
			b.Branches[len(b.Branches)-1].Action.Order = d.CmdArgs[i].Vals[0]
		case name == "order-later":
			b.OrderLater = true
		case name == "validated":
			b.Branches[len(b.Branches)-1].Action.Validate = true
		case name == "now":
			b.Branches[len(b.Branches)-1].Action.Now = true
		case name == "wait":
			ev.Wait = map[string]WaitMode{"completed": WaitCompleted, "default": WaitDefault, "none": WaitNone}[d.CmdArgs[i].Vals[0]]
		case name == "body":
			var n int
			d.ScanArgs(t, "body", &n)
			b.Digest[0] = byte(n)
		case name == "undoable", name == "tombstone", name == "follows":
			act := &txn.Action{Name: "act", Kind: txn.Undoable, InOrder: true, Tombstone: name == "tombstone"}
			if name == "follows" {
				act = &txn.Action{Name: "act", Kind: txn.Retriable}
			}
			if names := d.CmdArgs[i].Vals; len(names) > 1 {
				act.Name = names[1]
			}
			b.Branches = append(b.Branches, txn.BeginBranch{Service: d.CmdArgs[i].Vals[0], Generation: 1, Ops: [][]byte{[]byte(`{}`)}, Action: act})
		case name == "after":
			last := &b.Branches[len(b.Branches)-1]
			if last.Action != nil {
				last.Action.InOrder = false
			}
			for _, v := range d.CmdArgs[i].Vals {
				if n, err := strconv.Atoi(v); err == nil {
					last.After = append(last.After, uint32(n))
				}
			}
		case name == "delay", name == "attempts":
			n, _ := strconv.Atoi(d.CmdArgs[i].Vals[0])
			if act := b.Branches[len(b.Branches)-1].Action; name == "delay" {
				act.DelayMs = uint64(n)
			} else {
				act.Attempts = uint32(n)
			}
		case name == "timeout":
			var ms int
			d.ScanArgs(t, "timeout", &ms)
			b.TimeoutMs = uint32(ms)
		default:
			generation := uint64(1)
			if v := s.sh.State().Service(name); v != nil {
				generation = v.Generation
			}
			b.Branches = append(b.Branches, txn.BeginBranch{Service: name, Generation: generation, Ops: [][]byte{[]byte(`{}`)}})
		}
	}
	b.Locks = lock.Normalize(needs)
}
