package participantsuite

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/auth/signature"
	"github.com/assent-tx/assent/internal/conformance"
	"github.com/assent-tx/assent/internal/conformance/contract"
	"github.com/assent-tx/assent/internal/typed"
	"github.com/assent-tx/assent/internal/yamlfile"
)

// casesFile describes a running service.
type casesFile struct {
	Service  string    `yaml:"service"`
	Features []string  `yaml:"features"`
	Payloads templates `yaml:"payloads"`
	Action   struct {
		Name     string    `yaml:"name"`
		Undo     bool      `yaml:"undo"`
		Payloads templates `yaml:"payloads"`
	} `yaml:"action"`
	Effects  string `yaml:"effects"`
	Restart  string `yaml:"restart"`
	KeyFile  string `yaml:"key_file"`
	Identity string `yaml:"identity"`
}

// RunService tests the service at baseURL, which the named file describes. An error means that the suite could not run.
func RunService(ctx context.Context, baseURL, file string, o conformance.Options) (*conformance.Report, error) {
	u, err := url.Parse(baseURL)
	if err != nil || u.Host == "" || u.User != nil || u.Scheme != "http" && u.Scheme != "https" {
		return nil, errors.New("--url is not a URL such as http://127.0.0.1:8080/assent, without a user")
	}
	f, err := readCasesFile(file)
	if err != nil {
		return nil, fmt.Errorf("--cases %s: %w", file, err)
	}
	target, err := f.target(baseURL)
	if err != nil {
		return nil, fmt.Errorf("--cases %s: %w", file, err)
	}
	target.Client = &http.Client{Transport: &http.Transport{DisableCompression: true, IdleConnTimeout: maxIdle}, Timeout: o.Timeout}
	defer target.Client.CloseIdleConnections()
	if err := probe(ctx, target, o.Timeout); err != nil {
		return nil, err
	}
	results, err := run(ctx, target, o)
	if err != nil {
		return nil, err
	}
	return &conformance.Report{Results: results}, nil
}

// probe reports a mistake in the setup once, rather than as a failure of every case.
func probe(ctx context.Context, target *contract.Target, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodHead, target.BaseURL, http.NoBody)
	if err != nil {
		return err
	}
	resp, err := target.Client.Transport.RoundTrip(req) // any response will do
	if err != nil {
		return fmt.Errorf("the service does not respond at --url: %w", err)
	}
	_ = resp.Body.Close()
	_, err = target.Effects(ctx, "none")
	return err
}

func readCasesFile(name string) (*casesFile, error) {
	const maxBytes = 1 << 20
	text, err := typed.ReadFile(name, maxBytes)
	if err != nil {
		return nil, err
	}
	f := &casesFile{}
	doc, err := yamlfile.Parse(text)
	if doc != nil {
		err = yamlfile.Decode(doc, f)
	}
	if err != nil {
		return nil, err
	}
	switch p := f.Payloads; {
	case f.Service == "" || !strings.Contains(f.Effects, markerVariable):
		return nil, errors.New("service and effects are required, and effects must contain " + markerVariable)
	case (len(p) > 0 || f.Action.Name == "") && (p["add"] == "" || p["refuse"] == ""):
		return nil, errors.New("payloads must have add and refuse, unless only an action is tested")
	case (f.Action.Name == "") != (f.Action.Payloads["add"] == ""):
		return nil, errors.New("action must have a name, and payloads with add")
	}
	return f, errors.Join(
		f.Payloads.check("payloads", "add", "refuse", "read", "throw", "slow", "violate", "conflict", "swallow", "commit"),
		f.Action.Payloads.check("action.payloads", "add", "refuse", "throw", "swallow", "invalid"))
}

func (f *casesFile) target(baseURL string) (*contract.Target, error) {
	has := func(feature string) bool { return slices.Contains(f.Features, feature) }
	p, a := f.Payloads, f.Action.Payloads
	t := &contract.Target{
		Service: f.Service, BaseURL: baseURL, Identity: f.Identity, Effects: f.countEffects,
		NoStatus: !has("status"), OnePhase: has("one_phase"), InDoubt: has("in_doubt"), Execute: has("execute"),
		Succeed: p.payload("add"), Refuse: p.payload("refuse"), ReadOnly: p.payload("read"), Throw: p.payload("throw"),
		Violate: p.payload("violate"), Conflict: p.payload("conflict"), Swallow: p.payload("swallow"), Commit: p.payload("commit"),
		Action: contract.Action{
			Name: f.Action.Name, Undo: f.Action.Undo, Succeed: a.payload("add"), Refuse: a.payload("refuse"),
			Invalid: a.payload("invalid"), Throw: a.payload("throw"), Swallow: a.payload("swallow"),
		},
	}
	if has("results") {
		t.Results = t.Succeed
	}
	if p["slow"] != "" {
		t.Slow = func(marker string, d time.Duration) json.RawMessage { return []byte(expand(p["slow"], marker, d)) }
	}
	if f.Restart != "" {
		t.Restart = func(ctx context.Context) (string, error) {
			_, err := shell(ctx, f.Restart)
			return baseURL, err
		}
	}
	if f.KeyFile != "" {
		keys, err := signature.ReadKeys(f.KeyFile)
		if err != nil {
			return nil, fmt.Errorf("key_file: %w", err)
		}
		t.Key = keys[0].Text()
	}
	return t, applyFeatures(t, f.Features, slices.Concat([]string{"status", "one_phase", "in_doubt", "execute", "results"}, programFeatures))
}

func (f *casesFile) countEffects(ctx context.Context, marker string) (int, error) {
	out, err := shell(ctx, expand(f.Effects, marker, 0)) // a marker has only letters, digits and hyphens
	if err != nil {
		return 0, fmt.Errorf("the command in effects: %w", err)
	}
	n, err := strconv.Atoi(string(bytes.TrimSpace(out)))
	if err != nil {
		return 0, fmt.Errorf("the command in effects printed %q; want a bare number", conformance.Excerpt(out))
	}
	return n, nil
}

// shell runs a command line and returns its standard output. It collects the output in files: a service that the
// command starts in the background would keep a pipe open, and fail to write once that is closed.
func shell(ctx context.Context, line string) ([]byte, error) {
	var files [2]*os.File
	for i := range files {
		f, err := os.CreateTemp("", "assent-conformance-")
		if err != nil {
			return nil, err
		}
		defer os.Remove(f.Name())
		defer f.Close()
		files[i] = f
	}
	cmd := exec.CommandContext(ctx, "sh", "-c", line)
	cmd.Stdout, cmd.Stderr = files[0], files[1]
	if err := cmd.Run(); err != nil {
		text, _ := os.ReadFile(files[1].Name()) // best effort
		return nil, fmt.Errorf("%w: %s", err, conformance.Excerpt(text))
	}
	return os.ReadFile(files[0].Name())
}

const markerVariable = "${marker}"

// templates are payloads with variables, by the name of their operation.
type templates map[string]string

func expand(template, marker string, d time.Duration) string {
	return strings.NewReplacer(markerVariable, marker, "${ms}", strconv.FormatInt(d.Milliseconds(), 10)).Replace(template)
}

// payload returns the named payload, or nil if there is none.
func (t templates) payload(name string) contract.Payload {
	if t[name] == "" {
		return nil
	}
	return func(marker string) json.RawMessage { return []byte(expand(t[name], marker, 0)) }
}

func (t templates) check(field string, known ...string) error {
	for _, name := range slices.Sorted(maps.Keys(t)) {
		switch {
		case !slices.Contains(known, name):
			return fmt.Errorf("%s has the unknown name %q: the names are %q", field, name, known)
		case !json.Valid([]byte(expand(t[name], "m", 0))):
			return fmt.Errorf("%s.%s is not JSON", field, name)
		case name == "add" && !strings.Contains(t[name], markerVariable):
			return fmt.Errorf("%s.add must contain %s", field, markerVariable)
		}
	}
	return nil
}
