package participantsuite

import (
	"bytes"
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/conformance"
	"github.com/assent-tx/assent/internal/conformance/contract"
	"github.com/assent-tx/assent/internal/node/rm/remote"
	"github.com/assent-tx/assent/internal/protocol/signature"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/text/input"
	"github.com/assent-tx/assent/internal/text/yamlfile"
)

// casesFile describes a running service.
type casesFile struct {
	Service  string   `yaml:"service"`
	Features []string `yaml:"features"`
	Payloads struct {
		Add      template `yaml:"add"`
		Refuse   template `yaml:"refuse"`
		Read     template `yaml:"read"`
		Throw    template `yaml:"throw"`
		Slow     template `yaml:"slow"`
		Violate  template `yaml:"violate"`
		Conflict template `yaml:"conflict"`
		Swallow  template `yaml:"swallow"`
		Commit   template `yaml:"commit"`
	} `yaml:"payloads"`
	Action struct {
		Name     string     `yaml:"name"`
		Undo     bool       `yaml:"undo"`
		GRPC     grpcAction `yaml:"grpc"`
		Payloads struct {
			Add     template `yaml:"add"`
			Refuse  template `yaml:"refuse"`
			Throw   template `yaml:"throw"`
			Swallow template `yaml:"swallow"`
			Invalid template `yaml:"invalid"`
		} `yaml:"payloads"`
	} `yaml:"action"`
	Effects  string `yaml:"effects"`
	Reserved string `yaml:"reserved"`
	Restart  string `yaml:"restart"`
	KeyFile  string `yaml:"key_file"`
	Identity string `yaml:"identity"`

	ComputesDigest bool `yaml:"computes_digest"` // true unless the file says otherwise
}

const reservationsNotChecked = `Reservations were not checked, so a rollback that releases nothing would pass.
If your prepare reserves something, add the command "reserved" to the cases file.
See docs/reference/conformance.md#checking-reservations.`

// RunService tests the service at baseURL, which the named file describes. An error means that the suite could not run.
func RunService(ctx context.Context, baseURL, file string, o conformance.Options) (*conformance.Report, error) {
	u, err := url.Parse(baseURL)
	if err != nil || u.Host == "" || u.User != nil || u.Scheme != "http" && u.Scheme != "https" && !wire.IsGRPC(baseURL) {
		return nil, errors.New("--url is not a URL such as http://127.0.0.1:8080/assent or grpc://127.0.0.1:50051, without a user")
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
	report := &conformance.Report{Results: results}
	if target.Succeed != nil && target.Reserved == nil {
		report.Advice = append(report.Advice, reservationsNotChecked)
	}
	return report, nil
}

// probe reports a mistake in the setup once, rather than as a failure of every case.
func probe(ctx context.Context, target *contract.Target, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	err := ping(ctx, target, timeout)
	if err != nil {
		return fmt.Errorf("the service does not respond at --url: %w", err)
	}
	if _, err = target.Effects(ctx, "none"); err == nil && target.Reserved != nil {
		_, err = target.Reserved(ctx, "none")
	}
	return err
}

// ping accepts any response from the service.
func ping(ctx context.Context, target *contract.Target, timeout time.Duration) error {
	if target.Action.GRPC != nil {
		transport := remote.New(remote.Config{})
		defer transport.Close()
		err := transport.Ping(target.BaseURL, timeout)
		if unknown, ok := errors.AsType[x509.UnknownAuthorityError](err); ok { // the transport's advice names a node's flag
			return fmt.Errorf("%w: add the CA to the system's, or on Linux name its file in SSL_CERT_FILE", unknown)
		}
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodHead, target.BaseURL, http.NoBody)
	if err != nil {
		return err
	}
	resp, err := target.Client.Transport.RoundTrip(req)
	if err == nil {
		_ = resp.Body.Close()
	}
	return err
}

func readCasesFile(name string) (*casesFile, error) {
	const maxBytes = 1 << 20
	text, err := input.ReadFile(name, maxBytes)
	if err != nil {
		return nil, err
	}
	f := &casesFile{ComputesDigest: true}
	doc, err := yamlfile.Parse(text)
	if doc != nil {
		err = yamlfile.Decode(doc, f)
	}
	if err != nil {
		return nil, err
	}
	marked := func(t template) bool { return strings.Contains(string(t), markerVariable) }
	switch p, a := f.Payloads, f.Action; {
	case f.Service == "" || !strings.Contains(f.Effects, markerVariable):
		return nil, errors.New("service and effects are required, and effects must contain " + markerVariable)
	case (p.Add != "" || p.Refuse != "" || a.Name == "") && (!marked(p.Add) || p.Refuse == ""):
		return nil, errors.New("payloads must have refuse, and add with " + markerVariable + ", unless only an action is tested")
	case (a.Name != "") != marked(a.Payloads.Add):
		return nil, errors.New("action must have a name, and the payload add with " + markerVariable)
	case f.Reserved != "" && (p.Add == "" || !strings.Contains(f.Reserved, markerVariable)):
		return nil, errors.New("reserved must contain " + markerVariable + ", and needs payloads, because an action has no reservations")
	case !f.ComputesDigest && slices.Contains(f.Features, "execute"):
		return nil, errors.New("computes_digest cannot be false, because a service with the feature execute must compute the digest")
	}
	return f, nil
}

func (f *casesFile) target(baseURL string) (*contract.Target, error) {
	has := func(feature string) bool { return slices.Contains(f.Features, feature) }
	p, a := f.Payloads, f.Action.Payloads
	t := &contract.Target{
		Service: f.Service, BaseURL: baseURL, Identity: f.Identity,
		Effects: counter("effects", f.Effects), Reserved: counter("reserved", f.Reserved), TrustsDigest: !f.ComputesDigest,
		NoStatus: !has("status"), OnePhase: has("one_phase"), InDoubt: has("in_doubt"), Execute: has("execute"),
		Succeed: p.Add.payload(), Refuse: p.Refuse.payload(), ReadOnly: p.Read.payload(), Throw: p.Throw.payload(),
		Violate: p.Violate.payload(), Conflict: p.Conflict.payload(), Swallow: p.Swallow.payload(), Commit: p.Commit.payload(),
		Action: contract.Action{
			Name: f.Action.Name, Undo: f.Action.Undo, Succeed: a.Add.payload(), Refuse: a.Refuse.payload(),
			Invalid: a.Invalid.payload(), Throw: a.Throw.payload(), Swallow: a.Swallow.payload(),
		},
	}
	if has("results") {
		t.Results = t.Succeed
	}
	if p.Slow != "" {
		t.Slow = func(marker string, d time.Duration) json.RawMessage { return []byte(expand(string(p.Slow), marker, d)) }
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
	if err := f.addGRPC(t); err != nil {
		return nil, err
	}
	serviceFeatures := []string{"status", "one_phase", "in_doubt", "execute", "results"}
	return t, applyFeatures(t, f.Features, slices.Concat(serviceFeatures, programFeatures))
}

// counter returns a function that runs the command in the named field, and reads the number that the command prints.
// It returns nil if the command is empty.
func counter(field, command string) func(ctx context.Context, marker string) (int, error) {
	if command == "" {
		return nil
	}
	return func(ctx context.Context, marker string) (int, error) {
		out, err := shell(ctx, expand(command, marker, 0)) // a marker has only letters, digits and hyphens
		if err != nil {
			return 0, fmt.Errorf("the command in %s: %w", field, err)
		}
		n, err := strconv.Atoi(string(bytes.TrimSpace(out)))
		if err != nil {
			return 0, fmt.Errorf("the command in %s printed %q; want a bare number", field, conformance.Excerpt(out))
		}
		return n, nil
	}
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

// template is the text of a payload, with variables. It is empty if the service has no such payload.
type template string

func expand(text, marker string, d time.Duration) string {
	return strings.NewReplacer(markerVariable, marker, "${ms}", strconv.FormatInt(d.Milliseconds(), 10)).Replace(text)
}

// UnmarshalText rejects a template that does not expand to JSON.
func (t *template) UnmarshalText(text []byte) error {
	if !json.Valid([]byte(expand(string(text), "m", 0))) {
		return fmt.Errorf("the payload %s is not JSON", conformance.Excerpt(text))
	}
	*t = template(text)
	return nil
}

// payload returns nil if t is empty.
func (t template) payload() contract.Payload {
	if t == "" {
		return nil
	}
	return func(marker string) json.RawMessage { return []byte(expand(string(t), marker, 0)) }
}
