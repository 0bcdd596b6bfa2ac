package agent

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// restartCheckTimeout limits Supervisor.CheckRestart, so that a frozen server delays a growth only briefly.
const restartCheckTimeout = 3 * time.Second

// RestartChecker is a Backend that can test whether it could be opened again. Open connections prove nothing about that,
// because they outlive their login.
type RestartChecker interface {
	// CheckRestart logs in on a new connection, and repeats those checks of Opener.Open that change nothing. It returns an
	// UnreachableError if the failure may be temporary. Its errors must not contain a password.
	CheckRestart(ctx context.Context) error
}

// CheckRestart returns an error if the agent is serving, but definitely could not start again. An agent that is down
// passes, because a restart cannot make it worse. So does one whose server is unreachable, busy or slow.
func (v *Supervisor) CheckRestart(ctx context.Context) error {
	v.mu.Lock()
	server := v.server
	v.mu.Unlock()
	if server == nil || !server.getsCalls() {
		return nil
	}
	checker, ok := server.backend.(RestartChecker)
	if !ok {
		return nil
	}
	timeout := restartCheckTimeout
	if deadline, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(deadline)/4) // leave time for the caller's other checks
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	result := make(chan error, 1)
	go func() { result <- checker.CheckRestart(ctx) }() // some drivers ignore ctx while they connect or close
	var err error
	select {
	case err = <-result:
	case <-ctx.Done():
		err = ctx.Err()
	}
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil, errors.As(err, new(*UnreachableError)):
		server.log.Warn("cannot tell whether the agent could start again", "error", err)
		return nil
	}
	return fmt.Errorf("agent of %s: %w", v.settings.Service, err)
}
