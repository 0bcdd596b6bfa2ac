package clientsuite

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/conformance"
	"github.com/assent-tx/assent/internal/testbed/localserver"
)

// Program runs the program under test until it exits or ctx ends. databaseURL is empty if there is no database.
type Program func(ctx context.Context, databaseURL string, stdin io.Reader, stdout, stderr io.Writer) error

// Command returns the program that a command line starts.
func Command(command []string) Program {
	return func(ctx context.Context, databaseURL string, stdin io.Reader, stdout, stderr io.Writer) error {
		var p localserver.Process
		if databaseURL != "" {
			p.Env = []string{"DATABASE_URL=" + databaseURL}
		}
		cmd := p.Cmd(ctx, command...)
		cmd.Stdout, cmd.Stderr, cmd.WaitDelay = stdout, stderr, time.Second
		in, err := cmd.StdinPipe() // with cmd.Stdin, Run would wait for the end of stdin
		if err != nil {
			return err
		}
		go func() {
			_, _ = io.Copy(in, stdin) // ends when either side is closed
			_ = in.Close()
		}()
		return cmd.Run()
	}
}

// request is one line of the program's input.
type request struct {
	N          int      `json:"n"`
	Endpoints  []string `json:"endpoints"`
	Token      string   `json:"token"`
	DeadlineMs int64    `json:"deadline_ms"`

	Submit   *submission `json:"submit,omitempty"`
	Run      []step      `json:"run,omitempty"`
	Get      string      `json:"get,omitempty"`
	Rollback string      `json:"rollback,omitempty"`

	TimeoutMs     int64             `json:"timeout_ms,omitempty"`
	IdleTimeoutMs int64             `json:"idle_timeout_ms,omitempty"`
	Tries         int               `json:"tries,omitempty"`
	Labels        map[string]string `json:"labels,omitempty"`
	Own           *ownBranch        `json:"own,omitempty"`
	Join          *string           `json:"join,omitempty"`
	Call          string            `json:"call,omitempty"`

	IdempotencyKey *string `json:"idempotency_key,omitempty"`
}

type submission struct {
	ID         string       `json:"id,omitempty"`
	Operations []*operation `json:"operations"`
	Read       bool         `json:"read,omitempty"`
}

type ownBranch struct {
	Service string `json:"service"`
	Locks   []lock `json:"locks"`
	Named   bool   `json:"named,omitempty"`
}

type operation struct {
	Service string  `json:"service"`
	Payload payload `json:"payload"`
	Locks   []lock  `json:"locks,omitempty"`
	Action  string  `json:"action,omitempty"`
	Order   string  `json:"order,omitempty"`
}

type lock struct {
	Service string `json:"service,omitempty"`
	Key     string `json:"key"`
	Mode    string `json:"mode"`
}

type step struct {
	Now         *operation `json:"now,omitempty"`
	Defer       *operation `json:"defer,omitempty"`
	Act         *operation `json:"act,omitempty"`
	AfterCommit *operation `json:"after_commit,omitempty"`
	Lock        []lock     `json:"lock,omitempty"`
	Own         *ownWork   `json:"own,omitempty"`
	SleepMs     int64      `json:"sleep_ms,omitempty"`
	Wait        bool       `json:"wait,omitempty"`
	Throw       string     `json:"throw,omitempty"`
	Catch       bool       `json:"catch,omitempty"`
}

type ownWork struct {
	Op     string `json:"op"`
	Marker string `json:"marker"`
	SQL    string `json:"sql,omitempty"`
}

// The outcomes that a program reports.
const (
	committed = "committed"
	replayed  = "replayed"
	aborted   = "aborted"
	rejected  = "rejected"
	unknown   = "unknown"
	thrown    = "thrown"
	returned  = "ok"
)

// response is one line of the program's output.
type response struct {
	N        int               `json:"n"`
	Outcome  string            `json:"outcome"`
	ID       string            `json:"id"`
	Reason   string            `json:"reason"`
	Code     string            `json:"code"`
	Position *int              `json:"position"`
	Service  string            `json:"service"`
	State    string            `json:"state"`
	Message  string            `json:"message"`
	Tries    int               `json:"tries"`
	Results  []json.RawMessage `json:"results"`
	Omitted  bool              `json:"omitted"`
}

// program is the running program.
type program struct {
	log    tail
	stdin  *io.PipeWriter
	cancel context.CancelFunc
	first  chan []byte   // receives the first line
	exited chan struct{} // closed once the program has exited and its output is read
	err    error         // why it exited; valid once exited is closed

	mu      sync.Mutex
	last    int // the latest n
	waiting map[int]chan []byte
}

func startProgram(ctx context.Context, serve Program, databaseURL string) *program {
	ctx, cancel := context.WithCancel(ctx)
	stdin, toStdin := io.Pipe()
	fromStdout, stdout := io.Pipe()
	p := &program{stdin: toStdin, cancel: cancel, first: make(chan []byte, 1), exited: make(chan struct{}), waiting: map[int]chan []byte{}}
	context.AfterFunc(ctx, func() { _ = toStdin.Close() })
	go func() {
		if p.err = serve(ctx, databaseURL, stdin, stdout, &p.log); p.err == nil {
			p.err = errors.New("exit status 0")
		}
		_ = stdin.Close()
		_ = stdout.Close()
	}()
	go func() {
		defer close(p.exited)
		p.read(fromStdout)
		_, _ = io.Copy(io.Discard, fromStdout) // after a line that is too long
	}()
	return p
}

// read passes each response to the case that waits for it, and everything else to the log.
func (p *program) read(stdout io.Reader) {
	const maxLineBytes = 16 << 20
	lines := bufio.NewScanner(stdout)
	lines.Buffer(nil, maxLineBytes)
	for first := p.first; lines.Scan(); {
		line := bytes.Clone(lines.Bytes())
		var head struct{ N int }
		isJSON := bytes.HasPrefix(line, []byte("{")) && json.Unmarshal(line, &head) == nil
		p.mu.Lock()
		to := p.waiting[head.N]
		delete(p.waiting, head.N)
		p.mu.Unlock()
		if isJSON && first != nil {
			to, first = first, nil
		}
		if to == nil {
			fmt.Fprintf(&p.log, "%s\n", line)
			continue
		}
		to <- line
	}
}

// features waits for the program's first line.
func (p *program) features(timeout time.Duration) ([]string, error) {
	line, err := p.await(p.first, timeout)
	if err != nil {
		return nil, fmt.Errorf("waiting for the program's features: %w; its log ends:\n%s", err, p.log.String())
	}
	var hello struct {
		Features []string `json:"features"`
	}
	if err := json.Unmarshal(line, &hello); err != nil || len(hello.Features) == 0 {
		return nil, fmt.Errorf(`the program's first line is %s; want {"features":["submit",…]}`, conformance.Excerpt(line))
	}
	return hello.Features, nil
}

// number assigns the request its n, and returns the channel that receives its response.
func (p *program) number(r *request) <-chan []byte {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.last++
	r.N, p.waiting[p.last] = p.last, make(chan []byte, 1)
	return p.waiting[r.N]
}

// write sends a line in the background, so that a program that does not read cannot block a case.
func (p *program) write(line []byte) {
	go func() { _, _ = p.stdin.Write(line) }() // await reports a program that has exited
}

func (p *program) await(line <-chan []byte, timeout time.Duration) ([]byte, error) {
	select {
	case text := <-line:
		return text, nil
	case <-p.exited:
		return nil, fmt.Errorf("the program exited: %w", p.err)
	case <-time.After(timeout):
		return nil, fmt.Errorf("the program printed no response within %s (does it flush its output?)", timeout)
	}
}

// kill ends the program and waits for that.
func (p *program) kill() {
	p.cancel()
	<-p.exited
}

// tail keeps the end of what is written to it.
type tail struct {
	mu   sync.Mutex
	text []byte
}

// Write implements io.Writer.
func (t *tail) Write(p []byte) (int, error) {
	const maxBytes = 8 << 10
	t.mu.Lock()
	defer t.mu.Unlock()
	t.text = append(t.text, p...)
	t.text = t.text[max(0, len(t.text)-maxBytes):]
	return len(p), nil
}

func (t *tail) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return string(t.text)
}
