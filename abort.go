package assent

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

// A rollback waits for the transaction's own branches, so a function that keeps running after an abort keeps its keys
// locked. This file stops it.

// abortGrace is the time that a function gets to handle an abort that one of its steps has returned.
const abortGrace = time.Second

// monitor sends a request about the transaction at each interval, and stops the function once it has aborted.
// end may be called more than once.
func (tx *Tx) monitor(ctx context.Context, interval time.Duration, method, path string) (end func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() {
		if abort := tx.awaitAbort(ctx, interval, method, path); abort != nil {
			tx.stop(abort)
		}
	})
	return func() {
		cancel()
		running.Wait()
		tx.mu.Lock()
		defer tx.mu.Unlock()
		tx.contexts = nil // their parents refer to tx, which would keep their cleanups from running
	}
}

// awaitAbort returns the abort when it is time to stop the function, or nil if ctx ends first.
func (tx *Tx) awaitAbort(ctx context.Context, interval time.Duration, method, path string) error {
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return nil
		}
		t, err := tx.c.transactionCall(ctx, tx.id, method, tx.path(path), nil)
		if err != nil || !t.Aborted() { // a join with another identity gets NOT_OWNER until the abort
			continue
		}
		if tx.poolWaits.Load() > 0 {
			continue
		}
		if tx.atAbort.Load() != nil && !sleep(ctx, abortGrace) {
			return nil
		}
		return tx.abortIn(t)
	}
}

// contextList is a linked list, because Tx must stay comparable and so cannot have a slice.
type contextList struct {
	first *functionContext
	rest  *contextList
}

// stop records the abort, and cancels the contexts from untilAbort.
func (tx *Tx) stop(abort error) {
	tx.end(abort)
	tx.mu.Lock()
	defer tx.mu.Unlock()
	tx.stoppedBy = abort
	for l := tx.contexts; l != nil; l = l.rest {
		l.first.end(context.Canceled)
	}
}

// explainStop adds the abort to the error of work that it has stopped.
func (tx *Tx) explainStop(err error) error {
	tx.mu.Lock()
	abort := tx.stoppedBy
	tx.mu.Unlock()
	switch {
	case err == nil, abort == nil, aborted(err, tx.id) != nil:
		return err
	case errors.Is(err, context.Canceled): // in the chain, it would mean that the caller has canceled
		return fmt.Errorf("%w; its function was stopped: %s", abort, err.Error())
	}
	return errors.Join(err, abort)
}

// untilAbort returns a context that ends with parent, or when the function is stopped.
func (tx *Tx) untilAbort(parent context.Context) context.Context {
	c := newFunctionContext(parent)
	tx.mu.Lock()
	defer tx.mu.Unlock()
	tx.contexts = &contextList{c, tx.contexts}
	if tx.stoppedBy != nil {
		c.end(context.Canceled)
	}
	return c
}
