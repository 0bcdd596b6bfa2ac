// Package conformance runs the cases of a conformance suite and reports their results. It does not import
// package testing, so that the assent binary can run them.
//
//	contract          the cases for participants, which rm/rmtest also runs
//	participantsuite  poses as a coordinator to a program, and runs those cases against it
//	clientsuite       the cases for clients: a real coordinator behind faulty proxies
//	database          the temporary PostgreSQL database of a program under test
//
// docs/reference/conformance.md specifies the programs.
package conformance

import (
	"context"
	"fmt"
	"regexp"
	"runtime"
	"slices"
	"sync"
	"time"
)

// Case checks one requirement.
type Case struct {
	Name  string
	Doc   string // the section that states the requirement, relative to docs/
	Skip  string // why the case does not apply; empty if it does
	Alone bool   // it disturbs other cases, so it runs by itself after them
	Run   func(*T)
}

// Options are the settings that all suites share.
type Options struct {
	Match    *regexp.Regexp // selects cases by name; nil selects all
	Parallel int            // how many cases run at once; at least 1
	Timeout  time.Duration  // bounds one call to the program
	Progress func(Result)   // receives each result as it becomes known, one at a time; may be nil
}

// StartTimeout bounds one start of the program.
func (o *Options) StartTimeout() time.Duration { return 4 * o.Timeout }

// Select returns the cases that Match selects.
func (o *Options) Select(cases []Case) []Case {
	return slices.DeleteFunc(slices.Clone(cases), func(c Case) bool { return o.Match != nil && !o.Match.MatchString(c.Name) })
}

// maxExchanges is how many of a case's latest log entries a failure shows.
const maxExchanges = 12

// T is the state of one running case.
type T struct {
	group *group // nil if the case runs alone

	mu        sync.Mutex
	failure   string
	exchanges []string
}

// Logf records an exchange with the program, to be shown if the case fails. Any goroutine may call it.
func (t *T) Logf(format string, args ...any) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.failure == "" { // what follows a failure is cleanup
		t.exchanges = append(t.exchanges[max(0, len(t.exchanges)-maxExchanges+1):], fmt.Sprintf(format, args...))
	}
}

// Errorf fails the case, which continues. Only the first failure is kept. Any goroutine may call it.
func (t *T) Errorf(format string, args ...any) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.failure == "" {
		t.failure = fmt.Sprintf(format, args...)
	}
}

// Fatalf fails the case and ends it. Only the case's own goroutine may call it.
func (t *T) Fatalf(format string, args ...any) {
	t.Errorf(format, args...)
	runtime.Goexit()
}

// Interrupt waits until every other case has ended or called Interrupt too. Then one of the callers' interrupt
// functions runs on behalf of all, followed by each caller's first, and only then do the cases continue. Cases
// share restarts in this way, which are slow in some languages. first may be nil.
func (t *T) Interrupt(interrupt func() error, first func()) error {
	if t.group != nil {
		return t.group.interrupt(interrupt, first)
	}
	err := interrupt()
	if err == nil && first != nil {
		first()
	}
	return err
}

// RunCase runs one case by itself.
func RunCase(c Case) Result { return run(c, nil) }

func run(c Case, g *group) Result {
	if c.Skip != "" {
		return Result{Name: c.Name, Doc: c.Doc, Skip: c.Skip}
	}
	t, began := &T{group: g}, time.Now()
	ended, returned := make(chan struct{}), false
	go func() {
		defer close(ended)
		defer func() {
			if !returned { // a function of the target may have ended the goroutine, as testing.T.Fatal does
				t.Errorf("the case ended early")
			}
		}()
		c.Run(t)
		returned = true
	}()
	<-ended
	t.mu.Lock()
	defer t.mu.Unlock()
	return Result{Name: c.Name, Doc: c.Doc, Failure: t.failure, Exchanges: slices.Clone(t.exchanges), Took: time.Since(began)}
}

// Run runs the selected cases and returns their results in the order of cases. If ctx ends, it starts no more
// cases and returns an error.
func Run(ctx context.Context, cases []Case, o *Options) ([]Result, error) {
	cases = o.Select(cases)
	results := make([]Result, len(cases))
	var reporting sync.Mutex
	runOne := func(i int, g *group) {
		if ctx.Err() != nil {
			return
		}
		results[i] = run(cases[i], g)
		reporting.Lock()
		defer reporting.Unlock()
		if o.Progress != nil && ctx.Err() == nil {
			o.Progress(results[i])
		}
	}
	var together, alone []int
	for i, c := range cases {
		if c.Alone || o.Parallel <= 1 {
			alone = append(alone, i)
		} else {
			together = append(together, i)
		}
	}
	g := &group{slots: make(chan struct{}, max(o.Parallel, 1)), active: len(together)}
	var running sync.WaitGroup
	for _, i := range together {
		g.slots <- struct{}{}
		running.Go(func() {
			runOne(i, g)
			g.leave()
		})
	}
	running.Wait()
	for _, i := range alone {
		runOne(i, nil)
	}
	return results, ctx.Err()
}

// group is a set of cases that run concurrently.
type group struct {
	slots chan struct{} // holds one value for each case that is running and not waiting

	mu     sync.Mutex
	active int           // cases that have neither ended nor joined next, including those not started
	next   *interruption // nil if no case is waiting
}

// interruption is one call of an interrupt function that several cases wait for.
type interruption struct {
	run     func() error
	waiting int
	firsts  []func()
	done    chan struct{}
	err     error // valid once done is closed
}

func (g *group) interrupt(interrupt func() error, first func()) error {
	g.mu.Lock()
	if g.next == nil {
		g.next = &interruption{run: interrupt, done: make(chan struct{})}
	}
	in := g.next
	in.waiting++
	if first != nil {
		in.firsts = append(in.firsts, first)
	}
	g.mu.Unlock()
	g.leave()
	<-in.done
	g.slots <- struct{}{}
	return in.err
}

// leave frees the caller's slot. The last active case performs the pending interruption.
func (g *group) leave() {
	<-g.slots
	g.mu.Lock()
	g.active--
	in := g.next
	if g.active > 0 || in == nil {
		g.mu.Unlock()
		return
	}
	g.next, g.active = nil, in.waiting
	g.mu.Unlock()
	defer close(in.done)
	if in.err = in.run(); in.err == nil {
		for _, first := range in.firsts {
			first()
		}
	}
}
