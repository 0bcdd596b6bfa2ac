package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"sync"

	"github.com/assent-tx/assent/internal/node/auth/login"
	"github.com/assent-tx/assent/internal/node/server"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// configureAuth configures the API's authentication and its audit log. Audit lines go to --audit-log if it is
// set, and otherwise, if authentication is on, to the node's log.
func (c *serveCmd) configureAuth(api *server.Config, files *watchedFiles, logOutput io.Writer, log *slog.Logger) error {
	if c.Identities != "" {
		ids, err := login.Open(c.Identities, log)
		if errors.Is(err, os.ErrNotExist) {
			return fmt.Errorf("--identities: %w: check the name; assent token new creates an identities file", err)
		} else if err != nil {
			return fmt.Errorf("--identities: %w", err)
		}
		files.watch("--identities", ids.ReloadError)
		files.watch(wire.IssuersFlag, ids.IssuerError)
		api.Logins = server.Logins{Identities: ids, Optional: c.AcceptPlain, SubmitRate: c.SubmitRate, SubmitBurst: c.SubmitBurst}
		api.AuditLog = logOutput
	}
	if c.AuditLog != "" {
		file := &auditFile{name: c.AuditLog, fallback: logOutput, log: log}
		if err := file.add(nil); err != nil {
			return fmt.Errorf("--audit-log: %w: specify a file that this user can write", err)
		}
		api.AuditLog = file
	}
	return nil
}

// refreshIssuerKeys fetches the keys of JWT issuers in the background until stop is called. ids may be nil.
func refreshIssuerKeys(ctx context.Context, ids *login.Identities) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	if ids != nil {
		running.Go(func() { ids.RefreshKeys(ctx) })
	}
	return func() {
		cancel()
		running.Wait()
	}
}

// auditFile writes the audit log. It reopens the file for each line, so renaming the file rotates it.
type auditFile struct {
	name     string
	fallback io.Writer // fallback, so that an unwritable file does not stop the coordinator
	log      *slog.Logger
	failing  bool
}

// Write appends one line. It must not be called concurrently.
func (a *auditFile) Write(line []byte) (int, error) {
	err := a.add(line)
	if err != nil && !a.failing {
		a.log.Error("cannot write to --audit-log; writing its entries to this log for now", "error", err)
	}
	a.failing = err != nil
	if a.failing {
		return a.fallback.Write(line)
	}
	return len(line), nil
}

func (a *auditFile) add(line []byte) error {
	f, err := os.OpenFile(a.name, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(line)
	return errors.Join(err, f.Close())
}
