package contract

import (
	"github.com/assent-tx/assent/internal/conformance"
	"github.com/assent-tx/assent/internal/node/rm"
)

const codesDoc = protocolDoc + "refusal-codes"

var (
	codes     = feature{"the feature codes", func(t *Target) bool { return t.Codes }}
	positions = feature{"the feature positions", func(t *Target) bool { return t.Positions }}
)

// codeCases check that every kind of refusal has its code, also when it is repeated from the branch's record.
func (s *Suite) codeCases() []conformance.Case {
	one := func(name, skip string, run func(*env)) conformance.Case {
		return conformance.Case{Name: name, Doc: codesDoc, Skip: skip, Run: func(t *conformance.T) { run(&env{T: t, suite: s}) }}
	}
	return []conformance.Case{
		one("a no vote keeps its code", s.missing(prepares, []feature{codes}), func(e *env) {
			b := e.branch(s.target.Refuse)
			e.keepsCode(b.expect("prepare", "no").Code, b.expect("prepare", "no").Code)
			b.expect("rollback", "done")
		}),
		one("a no vote names its operation", s.missing(prepares, []feature{positions}), func(e *env) {
			b := e.branch(s.target.Succeed, s.target.Refuse, s.target.Succeed)
			if vote := b.expect("prepare", "no"); vote.Position.Index() == nil || *vote.Position.Index() != 1 {
				e.Fatalf("the second of three operations was refused, but the vote lacks the position 1: %s", vote)
			}
			b.expect("rollback", "done")
		}),
		one("a one-phase refusal keeps its code", s.missing(prepares, []feature{codes, onePhase}), func(e *env) {
			b := e.branch(s.target.Refuse)
			b.onePhase = true
			e.keepsCode(b.expect("prepare", "no").Code, b.expect("prepare", "no").Code)
		}),
		one("a refused execute keeps its code", s.missing(prepares, []feature{codes, executes}), func(e *env) {
			b := e.branch(s.target.Refuse)
			execute := b.step(0, 1)
			e.keepsCode(execute.expect("execute", "refused").Code, execute.expect("execute", "refused").Code)
			b.expect("rollback", "done")
		}),
		one("a refused do keeps its code", s.missing(acts, []feature{codes, actionRefuses}), func(e *env) {
			in := (&actionEnv{e, &s.target.Action}).invocation(s.target.Action.Refuse)
			e.keepsCode(in.must("do", rm.Refused).Code, in.must("do", rm.Refused).Code)
		}),
	}
}

func (e *env) keepsCode(first, repeated string) {
	if first == "" || repeated != first {
		e.Fatalf("the refusal has the code %q, and %q when it is repeated; want the same valid code", first, repeated)
	}
}
