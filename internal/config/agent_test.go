package config

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/agent"
)

type stubSettings struct{ agent.Connection }

func (*stubSettings) Validate() error { return nil }

func (*stubSettings) Open(context.Context, *agent.Environment) (agent.Backend, error) {
	return nil, errors.ErrUnsupported
}

func TestAgentFlagsFollowTheKind(t *testing.T) {
	settings := func() agent.Opener { return &stubSettings{} }
	kinds := Databases{{Name: "store", Settings: settings}, {Name: "queue", Settings: settings, ActionsOnly: true, DSNExample: "queue://host"}}
	for flag, owner := range map[string]string{
		"--require-keys": "store", "--prepare-timeout=1s": "store", "--finish-timeout=1s": "store", "--sweep-interval=1s": "store",
		"--orphan-after=1s": "store", "--warn-after=1s": "store", "--action-timeout=1s": "queue",
		"--lock-partitions=6": "store", "--lock-partition-depth=1": "store",
	} {
		for _, kind := range kinds {
			_, err := kinds.Agent(kind.Name, "--service=a", "--dsn=x", "--dsn-ca=ca.pem", flag)
			if unknown := err != nil && strings.Contains(err.Error(), "unknown flag"); unknown == (kind.Name == owner) || !unknown && err != nil {
				t.Errorf("%s %s: %v", kind.Name, flag, err)
			}
		}
	}
	_, parser, err := agentParser(&kinds[1])
	if err != nil {
		t.Fatal(err)
	}
	help := map[string]string{}
	for _, flag := range parser.Model.Flags {
		help[flag.Name] = flag.Help
	}
	if !strings.HasPrefix(help["dsn"], "Connection string, such as queue://host. ") {
		t.Errorf("the help of --dsn: %s", help["dsn"])
	}
}

func TestKindSetsTheDefaultOfMaxInFlight(t *testing.T) {
	settings := func() agent.Opener { return &stubSettings{} }
	kinds := Databases{{Name: "store", Settings: settings}, {Name: "queue", Settings: settings, MaxInFlight: 512}}
	for _, c := range []struct {
		kind  string
		flags []string
		want  int
	}{{"store", nil, 64}, {"queue", nil, 512}, {"queue", []string{"--max-in-flight=64"}, 64}} {
		s, err := kinds.Agent(c.kind, append(c.flags, "--service=a", "--dsn=x")...)
		if err != nil {
			t.Fatal(err)
		}
		if s.MaxInFlight != c.want {
			t.Errorf("%s %v: got %d, want %d", c.kind, c.flags, s.MaxInFlight, c.want)
		}
	}
}

// Within braces, YAML ends an unquoted value at a comma, and reads the rest as the name of a setting.
func TestCommaInAnUnquotedPasswordIsNotPrinted(t *testing.T) {
	kinds := Databases{{Name: "store", Settings: func() agent.Opener { return &stubSettings{} }}}
	for _, text := range []string{
		"agents:\n- store: {service: a, dsn: store://app:x7,secret@db:5432/shop}",
		"agents:\n- store: {dsn: host=db password=x7,secret,secret, service: a}",
		"{data: d, proxy: http://app:x7,secret@proxy:3128}",
	} {
		_, section, err := settings([]byte(text))
		if section != nil {
			_, err = kinds.agents(section)
		}
		if err == nil || strings.Contains(err.Error(), "secret") || !strings.Contains(err.Error(), "quotes") {
			t.Errorf("%s: %v", text, err)
		}
	}
}
