package bench

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/assent-tx/assent/internal/protocol/batch"
	"github.com/assent-tx/assent/internal/protocol/signature"
)

// Participants implements services that immediately vote yes, acknowledge decisions and execute actions.
// It counts the calls that each branch receives, and runs in its own process.
//
//	POST /assent     a participant call
//	POST /batch      several calls to /assent
//	POST /contended  like /assent, but a prepare of holdPayload takes holdTime
//	POST /busy       like /assent, but each call occupies a worker; see workerPool
//	POST /bare       takes the same body, and responds without counting
//	POST /hold       never responds
//	POST /reset      clears all counts
//	GET  /audit      returns an Audit as JSON
type Participants struct {
	stripes [64]stripe
	workers workerPool

	clusterKeys []signature.ClusterKey // nil if signatures are not verified
	serviceKeys signature.KeyCache
}

const (
	contendedPath = "/contended"
	holdPayload   = "hold"
	holdTime      = 100 * time.Millisecond
)

type stripe struct {
	mu   sync.Mutex
	seen map[[38]byte]counts // by "transaction/branch"; pointer-free, so that the GC does not scan it during a run
}

// counts holds the number of calls that one branch has received. undone includes rollbacks, and early counts the calls of
// an action that came before any call of the previous action.
type counts struct{ prepared, committed, done, undone, early uint32 }

// inEffect reports whether the branch was prepared and committed, or its action was done, and nothing contradicts that.
func (c counts) inEffect() bool {
	twoPhase, action := c.prepared > 0 && c.committed > 0 && c.done == 0, c.done > 0 && c.prepared+c.committed == 0
	return (twoPhase || action) && c.undone+c.early == 0
}

// aborted reports whether the branch has ended without an effect.
func (c counts) aborted() bool { return c.undone > 0 && c.committed+c.early == 0 }

func (c counts) repeated() (calls int) {
	for _, n := range []uint32{c.prepared, c.committed, c.done, c.undone} {
		calls += max(int(n)-1, 0)
	}
	return calls
}

// Audit summarizes the calls that the branches received.
//
// The protocol allows a call to be repeated, as after a timeout or a change of leader. A participant recognizes such a
// call by its transaction and branch, so the effect happens once. A submission that runs twice has two transaction ids,
// so a repeated effect shows as too many branches in effect.
type Audit struct {
	InEffect int    `json:"in_effect"` // branches
	Wrong    int    `json:"wrong"`     // branches that are neither in effect nor aborted
	Example  string `json:"example"`   // of a wrong branch
	Repeated int    `json:"repeated"`  // calls
}

// check returns an error unless the given number of branches are in effect, and all others have aborted.
func (a *Audit) check(branches int) error {
	switch {
	case a.Wrong > 0:
		return fmt.Errorf("%d branches have not ended, or got contradictory calls (%s)", a.Wrong, a.Example)
	case a.InEffect != branches:
		return fmt.Errorf("%d branches are in effect, but the committed transactions have %d", a.InEffect, branches)
	}
	return nil
}

// NewParticipants returns participants with empty counts.
func NewParticipants() *Participants {
	p := &Participants{}
	p.reset()
	return p
}

func (p *Participants) reset() {
	for i := range p.stripes {
		s := &p.stripes[i]
		s.mu.Lock()
		s.seen = map[[38]byte]counts{}
		s.mu.Unlock()
	}
}

var bodies = sync.Pool{New: func() any { return new(bytes.Buffer) }}

var (
	yes        = []byte(`{"vote":"yes"}`)
	committed  = []byte(`{"outcome":"committed"}`)
	rolledBack = []byte(`{"outcome":"rolled_back"}`)
)

// ServeHTTP implements http.Handler.
func (p *Participants) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch r.URL.Path {
	case "/assent", contendedPath, busyPath, "/bare":
		buf := bodies.Get().(*bytes.Buffer)
		defer bodies.Put(buf)
		buf.Reset()
		if _, err := buf.ReadFrom(http.MaxBytesReader(w, r.Body, 4<<20)); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		if err := p.verify(r, buf.Bytes()); err != nil {
			http.Error(w, err.Error(), http.StatusUnauthorized)
			return
		}
		answer := yes
		if r.URL.Path != "/bare" {
			if r.URL.Path == contendedPath && bytes.Contains(buf.Bytes(), []byte(`"`+holdPayload+`"`)) {
				time.Sleep(holdTime) // only prepares sleep: a commit has no payload
			}
			if r.URL.Path == busyPath {
				p.workers.work(r.URL.Query())
			}
			var ok bool
			answer, ok = p.count(r.Header.Get("Idempotency-Key"))
			if !ok {
				http.Error(w, "no idempotency key of the form transaction/branch/phase", http.StatusBadRequest)
				return
			}
		}
		w.Header()["Content-Type"] = jsonType
		_, _ = w.Write(answer)
	case batchPath:
		p.serveBatch(w, r)
	case "/hold":
		<-r.Context().Done() // until the caller gives up
	case "/audit":
		if err := json.NewEncoder(w).Encode(p.audit()); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	case "/reset":
		p.reset()
	default:
		http.NotFound(w, r)
	}
}

var jsonType = []string{"application/json"}

const batchPath = "/batch"

// serveBatch serves a batch as the Go SDK does: each of its calls is a request to ServeHTTP.
func (p *Participants) serveBatch(w http.ResponseWriter, r *http.Request) {
	body, err := batch.ReadAll(http.MaxBytesReader(w, r.Body, batch.MaxBytes), r.ContentLength)
	switch {
	case err != nil:
	case batch.IsProbe(body):
		err = batch.ServeProbe(w, r)
	default:
		server := batch.Server{Handler: p, Serves: func(path string) bool { return path == "/assent" }, Logger: slog.Default()}
		server.Serve(r.Context(), w, r, body)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
	}
}

// count records a call by its Idempotency-Key (transaction/branch/phase), and returns the response body.
// It returns false if the key is malformed.
func (p *Participants) count(key string) ([]byte, bool) {
	at := strings.LastIndexByte(key, '/')
	if at < 37 || at > 38 {
		return nil, false
	}
	var id [38]byte
	copy(id[:], key[:at])
	s := &p.stripes[(uint(id[34])*31+uint(id[35]))%uint(len(p.stripes))]
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.seen[id]
	defer func() { s.seen[id] = c }()
	switch key[at+1:] {
	case "prepare":
		c.prepared++
		return yes, true
	case "commit":
		c.committed++
		return committed, true
	case "do":
		before := id
		before[37]--
		if id[37] == '1' || s.seen[before] != (counts{}) { // the branches of a transaction share a stripe
			c.done++
		} else {
			c.early++
		}
		return actionResult, true
	default:
		c.undone++
	}
	return rolledBack, true
}

func (p *Participants) audit() Audit {
	var a Audit
	for i := range p.stripes {
		s := &p.stripes[i]
		s.mu.Lock()
		for id, c := range s.seen {
			a.Repeated += c.repeated()
			switch {
			case c.inEffect():
				a.InEffect++
			case !c.aborted():
				a.Wrong++
				a.Example = fmt.Sprintf("%s: prepared %d times, committed %d, done %d, done too early %d, rolled back or undone %d",
					id, c.prepared, c.committed, c.done, c.early, c.undone)
			}
		}
		s.mu.Unlock()
	}
	return a
}

// ServeParticipants listens on a free loopback port, writes its URL to out as one line, and serves until
// in is closed.
func ServeParticipants(out io.Writer, in io.Reader, files ParticipantFiles) error {
	p := NewParticipants()
	config, err := files.read(p)
	if err != nil {
		return err
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	scheme := "http://"
	if config != nil {
		scheme, ln = "https://", tls.NewListener(ln, config)
	}
	srv := &http.Server{Handler: p, ReadHeaderTimeout: 10 * time.Second}
	go func() {
		_, _ = io.Copy(io.Discard, in)
		_ = srv.Close()
	}()
	if _, err := fmt.Fprintln(out, scheme+ln.Addr().String()); err != nil {
		return err
	}
	if err := srv.Serve(ln); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

// participants is a handle to the child process that runs ServeParticipants.
type participants struct {
	url    string
	cmd    *exec.Cmd
	stdin  io.Closer
	client *http.Client
}

func startParticipants(ctx context.Context, cfg *Config) (*participants, error) {
	cmd := exec.Command(cfg.Binary, append([]string{"bench-participants"}, cfg.Security.ParticipantFlags...)...)
	cmd.Stderr = os.Stderr
	stdin, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start participants: %w", err)
	}
	p := &participants{
		cmd:    cmd,
		stdin:  stdin,
		client: &http.Client{Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: cfg.Security.TLS}, Timeout: 30 * time.Second},
	}
	line := make(chan string, 1)
	go func() {
		text, _ := bufio.NewReader(stdout).ReadString('\n')
		line <- strings.TrimSpace(text)
	}()
	select {
	case p.url = <-line:
	case <-ctx.Done():
	}
	if p.url == "" {
		p.stop()
		return nil, errors.Join(errors.New("the participants did not start"), ctx.Err())
	}
	return p, nil
}

func (p *participants) stop() {
	_ = p.stdin.Close()
	ended := make(chan struct{})
	go func() { _ = p.cmd.Wait(); close(ended) }()
	select {
	case <-ended:
	case <-time.After(5 * time.Second):
		_ = p.cmd.Process.Signal(syscall.SIGKILL)
		<-ended
	}
}

func (p *participants) reset(ctx context.Context) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, p.url+"/reset", nil)
	if err != nil {
		return err
	}
	resp, err := p.client.Do(req)
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

func (p *participants) audit(ctx context.Context) (a Audit, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, p.url+"/audit", nil)
	if err != nil {
		return a, err
	}
	resp, err := p.client.Do(req)
	if err != nil {
		return a, err
	}
	defer resp.Body.Close()
	return a, json.NewDecoder(resp.Body).Decode(&a)
}
