package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/assent-tx/assent/internal/node/auth/access"
	"github.com/assent-tx/assent/internal/node/backup"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

type backupCoordinator interface {
	Backup(ctx context.Context, record bool) (*wire.Backup, error)
	RecordBackup(ctx context.Context, taken time.Time) (last time.Time, err error)
}

var backupMethods = []method{
	{name: "Backup", rule: needs(access.Admin), verb: http.MethodGet, pattern: "/v1/backup", query: []string{"record"}, page: backupPage},
	{
		name: "RecordBackup", rule: needs(access.Admin), verb: http.MethodPost, pattern: "/v1/backup:record",
		query: []string{"taken_at"}, page: recordBackupPage,
	},
}

// truncatedError is an error that occurred after the response had begun, too late to set a status. The client
// receives fewer bytes than Content-Length announced, and so a truncated file.
type truncatedError struct{ error }

// backupPage serves a backup. The response is a file rather than a message, so there is no matching RPC.
func backupPage(s *Server, m *method) http.Handler {
	meter := s.meters.of("rest", m.name)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		begin := time.Now()
		err := s.sendBackup(m, w, r)
		if err == nil {
			meter.done(begin, nil)
			return
		}
		p := problemOf(err)
		meter.done(begin, &p)
		if _, ok := errors.AsType[truncatedError](err); !ok {
			s.writeError(w, r, &p)
			return
		}
		s.log.Warn("a backup was interrupted", "error", err)
		panic(http.ErrAbortHandler) // closes the connection
	})
}

func (s *Server) sendBackup(m *method, w http.ResponseWriter, r *http.Request) error {
	req, leave, err := s.receive(m, r)
	if err != nil {
		return err
	}
	defer leave()
	record := true
	if req.query.Get("record") != "" {
		if record, err = req.flag("record"); err != nil {
			return err
		}
	}
	wait := req.wait
	if wait == 0 {
		wait = s.limits.MaxTimeout
	}
	ctx, cancel := s.limits.deadline(r.Context(), wait)
	defer cancel()
	if r.Method == http.MethodHead { // do not take a backup for a request that wants no body
		w.Header()["Content-Type"] = binaryContentType
		return nil
	}
	b, err := s.coordinator.Backup(ctx, record)
	if err != nil {
		return err
	}
	defer b.Release()
	header := backup.Header{
		Cluster: b.Cluster, Incarnation: b.Incarnation, Shards: uint32(len(b.Sizes)),
		Version: s.version, TakenAt: time.Now().UTC().Truncate(time.Millisecond),
		Authenticated: s.logins.Identities != nil && !s.logins.Optional, Config: s.configFile,
	}
	size, err := backup.Size(header, b.Sizes)
	if err != nil {
		return err
	}
	h := w.Header()
	h["Content-Type"] = binaryContentType
	h["X-Content-Type-Options"] = noSniff
	h["Cache-Control"] = noStore
	h["Content-Length"] = []string{strconv.FormatInt(size, 10)}
	h["Content-Disposition"] = []string{fmt.Sprintf("attachment; filename=%q", "assent-"+header.TakenAt.Format("20060102T150405Z")+".backup")}
	if err := writeBackup(ctx, &pacedWriter{w, s.limits.WriteTimeout}, header, b); err != nil {
		return truncatedError{err}
	}
	return nil
}

func writeBackup(ctx context.Context, to io.Writer, header backup.Header, b *wire.Backup) error {
	w, err := backup.NewWriter(to, header)
	if err != nil {
		return err
	}
	for i, size := range b.Sizes {
		err := w.Part(size, func(put func([]byte) error) error { return b.Part(ctx, uint32(i), put) })
		if err != nil {
			return err
		}
	}
	return w.Close()
}

var binaryContentType = []string{"application/octet-stream"}

// recordBackupPage completes a download with record=false. Like the download, it has no matching RPC.
func recordBackupPage(s *Server, m *method) http.Handler {
	meter := s.meters.of("rest", m.name)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		begin := time.Now()
		last, err := s.recordBackup(m, r)
		if err != nil {
			p := problemOf(err)
			s.writeError(w, r, &p)
			meter.done(begin, &p)
			return
		}
		s.write(w, r, http.StatusOK, map[string]time.Time{"last_backup": last})
		meter.done(begin, nil)
	})
}

func (s *Server) recordBackup(m *method, r *http.Request) (last time.Time, err error) {
	req, leave, err := s.receive(m, r)
	if err != nil {
		return time.Time{}, err
	}
	defer leave()
	text := req.query.Get("taken_at")
	taken, err := time.Parse(time.RFC3339, text)
	if err != nil {
		return time.Time{}, reason.New(reason.InvalidField, "use the time that assent restore --check shows, such as 2026-11-27T01:02:03Z",
			"%.40q is not a time", text).About("taken_at")
	}
	return s.coordinator.RecordBackup(r.Context(), taken)
}

func (g *guard) Backup(ctx context.Context, record bool) (*wire.Backup, error) {
	return operate(ctx, g, "Backup", "", func(ctx context.Context) (*wire.Backup, error) { return g.next.Backup(ctx, record) })
}

func (g *guard) RecordBackup(ctx context.Context, taken time.Time) (time.Time, error) {
	return operate(ctx, g, "RecordBackup", "", func(ctx context.Context) (time.Time, error) { return g.next.RecordBackup(ctx, taken) })
}
