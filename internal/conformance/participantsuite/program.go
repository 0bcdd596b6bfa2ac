package participantsuite

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/conformance"
	"github.com/assent-tx/assent/internal/conformance/contract"
	"github.com/assent-tx/assent/internal/conformance/database"
	"github.com/assent-tx/assent/internal/protocol/signature"
	"github.com/assent-tx/assent/internal/testbed/freeport"
	"github.com/assent-tx/assent/internal/testbed/localserver"
)

const (
	actionName   = "add"
	externalName = "charge"
)

// RunProgram starts a command and tests it. dsn is optional. An error means that the suite could not run.
func RunProgram(ctx context.Context, command []string, dsn string, o conformance.Options) (report *conformance.Report, err error) {
	dir, err := os.MkdirTemp("", "assent-conformance-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	key, keyFile := signature.NewClusterKey().Derive("conformance").Text(), filepath.Join(dir, "service.key")
	if err := os.WriteFile(keyFile, []byte(key+"\n"), 0o600); err != nil {
		return nil, err
	}
	env := []string{"ASSENT_SERVICE_KEY_FILE=" + keyFile}
	target := &contract.Target{Key: key}
	if dsn != "" {
		db, createErr := database.Create(ctx, dsn)
		if createErr != nil {
			return nil, createErr
		}
		defer func() { err = errors.Join(err, db.Drop(ctx)) }()
		env = append(env, "DATABASE_URL="+db.URL)
		target.Blocked = db.Blocked
	}
	client := &http.Client{Transport: &http.Transport{DisableCompression: true, MaxIdleConnsPerHost: 64, IdleConnTimeout: maxIdle}}
	defer client.CloseIdleConnections()
	var copies [2]*program
	for i := range copies {
		p := &program{client: client, timeout: o.StartTimeout()}
		p.process = localserver.Process{Command: command, Env: slices.Clone(env), LogFile: filepath.Join(dir, fmt.Sprint(i, ".log"))}
		if err := p.listen(ctx); err != nil {
			return nil, err
		}
		defer p.close()
		copies[i] = p
	}
	first, second := copies[0], copies[1]
	defer context.AfterFunc(ctx, func() { first.close(); second.close() })() // makes the running cases end

	r, err := first.start(ctx, nil)
	if err != nil {
		return nil, err
	}
	target.Client, target.Effects = client, first.effects
	if err := describe(target, r); err != nil {
		return nil, err
	}
	if err := first.readFeatures(ctx, target, r); err != nil {
		return nil, fmt.Errorf("GET /features: %w", err)
	}
	target.Restart = func(context.Context) (string, error) {
		first.kill()
		_, err := first.start(ctx, r)
		return "", err
	}
	if r.Instance != "" {
		start := sync.OnceValues(func() (*registration, error) { return second.start(ctx, r) })
		target.Copy = func(context.Context) (map[string]string, error) {
			other, err := start()
			switch {
			case err != nil:
				return nil, err
			case other.Instance == r.Instance:
				return nil, fmt.Errorf("both copies register as the instance %q, so one would replace the other", r.Instance)
			}
			return other.urls(), nil
		}
	}
	results, err := run(ctx, target, o)
	if err != nil {
		return nil, err
	}
	return &conformance.Report{Results: results, Log: first.process.Log()}, nil
}

// maxIdle is below the keep-alive timeouts of common servers, which would otherwise close a connection just as a
// call is sent on it.
const maxIdle = time.Second

// describe fills in what a registration says about the target.
func describe(t *contract.Target, r *registration) error {
	t.Service, t.Identity, t.URLs = r.service, r.Identity, r.urls()
	add, acts := r.Actions[actionName]
	if acts {
		t.Action = contract.Action{
			Name: actionName, Undo: add.Undo != "" && add.Tombstone,
			Succeed: payload("add"), Refuse: payload("refuse"), Throw: payload("throw"), Swallow: payload("swallow"),
		}
		if add.Validate != "" {
			t.Action.Invalid = payload("refuse")
		}
	}
	if r.HTTP.Prepare == "" {
		if !acts {
			return fmt.Errorf("the program registers neither http.prepare nor the action %q", actionName)
		}
		return nil
	}
	declared := func(op string) contract.Payload {
		if _, ok := r.Operations[op]; !ok && len(r.Operations) > 0 {
			return nil
		}
		return payload(op)
	}
	t.Succeed, t.Refuse = declared("add"), declared("refuse")
	if t.Succeed == nil || t.Refuse == nil {
		return errors.New("the program declares operations, but not both add and refuse")
	}
	t.OnePhase, t.Execute = slices.Contains(r.Capabilities, "one_phase"), r.HTTP.Execute != ""
	t.NoStatus, t.InDoubt = r.HTTP.Status == "", r.HTTP.InDoubt != ""
	t.Results, t.Observe = t.Succeed, declared("read")
	if slices.Contains(r.Capabilities, "read_only") {
		t.ReadOnly = t.Observe
	}
	t.Throw, t.Violate, t.Conflict = declared("throw"), declared("violate"), declared("conflict")
	t.Swallow, t.Commit = declared("swallow"), declared("commit")
	if declared("slow") != nil {
		t.Slow = func(marker string, d time.Duration) json.RawMessage {
			return fmt.Appendf(nil, `{"op":"slow","marker":%q,"ms":%d}`, marker, d.Milliseconds())
		}
	}
	t.Echo = func(marker, data string) json.RawMessage {
		return fmt.Appendf(nil, `{"op":"add","marker":%q,"data":%s}`, marker, data)
	}
	t.Invalid = []json.RawMessage{payload("unheard_of")("m"), []byte(`{"op":"add","marker":7}`), []byte(`"add"`)}
	return nil
}

func payload(op string) contract.Payload {
	return func(marker string) json.RawMessage { return fmt.Appendf(nil, `{"op":%q,"marker":%q}`, op, marker) }
}

// program is one copy of the program under test. It keeps its port when it is restarted.
type program struct {
	client       *http.Client
	timeout      time.Duration // of one start
	address      string
	registry     registry
	stopRegistry func()

	mu      sync.Mutex // serializes the methods of process
	process localserver.Process
}

// listen picks the program's port, and starts its registry.
func (p *program) listen(ctx context.Context) (err error) {
	if p.address, err = freeport.Address(); err != nil {
		return err
	}
	_, port, err := net.SplitHostPort(p.address)
	if err != nil {
		return err
	}
	url, stop, err := conformance.Serve(ctx, p.registry.handler())
	p.process.Env, p.stopRegistry = append(p.process.Env, "PORT="+port, "ASSENT_URL="+url), stop
	return err
}

// start starts the process, and waits until it has registered and responds. If like is not nil, it must register
// the same service and identity.
func (p *program) start(ctx context.Context, like *registration) (r *registration, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, p.timeout)
	defer cancel()
	p.registry.reset()
	var invalid error
	err = p.process.Start(ctx, func(ctx context.Context) error {
		r, invalid = p.registry.registered()
		switch {
		case invalid != nil:
			return nil //nolint:nilerr // it ends the wait, and is reported below
		case r == nil:
			return errors.New("it has not registered at ASSENT_URL")
		}
		if _, _, err := p.get(ctx, "/effects/none"); err != nil {
			return fmt.Errorf("it does not respond at PORT: %w", err)
		}
		return nil
	})
	if _, invalid := p.registry.registered(); invalid != nil {
		return nil, fmt.Errorf("a coordinator would reject the program's registration: %w", invalid)
	}
	if err == nil && like != nil && (r.service != like.service || r.Identity != like.Identity) {
		err = fmt.Errorf("the program registered as %q with the identity %q, but before as %q with %q",
			r.service, r.Identity, like.service, like.Identity)
	}
	return r, err
}

func (p *program) kill() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.process.Kill()
}

func (p *program) close() {
	p.kill()
	p.stopRegistry()
}

func (p *program) get(ctx context.Context, path string) (status int, body []byte, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+p.address+path, http.NoBody)
	if err != nil {
		return 0, nil, err
	}
	resp, err := p.client.Do(req)
	if err != nil {
		return 0, nil, err
	}
	defer resp.Body.Close()
	body, err = io.ReadAll(io.LimitReader(resp.Body, 64<<10))
	return resp.StatusCode, body, err
}

func (p *program) effects(ctx context.Context, marker string) (int, error) {
	status, body, err := p.get(ctx, "/effects/"+marker)
	if err != nil {
		return 0, err
	}
	n, err := strconv.Atoi(strings.TrimSpace(string(body)))
	if err != nil || status != http.StatusOK {
		return 0, fmt.Errorf("GET /effects/%s returned %d %s; want 200 and a bare number", marker, status, conformance.Excerpt(body))
	}
	return n, nil
}

func (p *program) block(ctx context.Context) error {
	status, body, err := p.get(ctx, "/block")
	if err == nil && status != http.StatusOK {
		err = fmt.Errorf("%d %s; want 200", status, conformance.Excerpt(body))
	}
	return err
}

func (p *program) readFeatures(ctx context.Context, target *contract.Target, r *registration) error {
	ctx, cancel := context.WithTimeout(ctx, p.timeout)
	defer cancel()
	var declared struct {
		Features []string `json:"features"`
	}
	status, body, err := p.get(ctx, "/features")
	switch {
	case err != nil:
		return err
	case status != http.StatusNotFound && (status != http.StatusOK || json.Unmarshal(body, &declared) != nil):
		return fmt.Errorf(`%d %s; want 404, or 200 with {"features":[…]}`, status, conformance.Excerpt(body))
	}
	if slices.Contains(declared.Features, "external") {
		if charge := r.Actions[externalName]; charge.Undo == "" || charge.Tombstone {
			return fmt.Errorf("the feature external needs the action %q, with an undo and without tombstone", externalName)
		}
		target.External = contract.Action{
			Name: externalName, Undo: true, Succeed: payload("add"), Refuse: payload("refuse"), Throw: payload("throw"),
		}
	}
	if slices.Contains(declared.Features, "contracts") {
		if err := describeContracts(target, r); err != nil {
			return err
		}
	}
	if slices.Contains(declared.Features, "shared_pool") && target.Blocked != nil {
		target.Block = p.block
	}
	return applyFeatures(target, declared.Features, slices.Concat(programFeatures, []string{"external", "shared_pool", "contracts"}))
}

// describeContracts fills in what the cases of the feature contracts need from a registration.
func describeContracts(t *contract.Target, r *registration) error {
	bill, pay := r.Actions["bill"], r.Actions["pay"]
	if bill.Undo == "" || !bill.Tombstone || pay.Undo == "" || pay.Tombstone {
		return errors.New(`the feature contracts needs the actions "bill", with tombstone, and "pay", without it. Both need an undo`)
	}
	t.Contracts, t.Timeouts = true, make(map[string]time.Duration)
	for name := range r.Actions {
		t.Timeouts[name] = r.Actions[name].Timeout.Duration
	}
	return nil
}
