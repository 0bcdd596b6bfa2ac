package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"flag"
	"io"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/alecthomas/kong"

	"github.com/assent-tx/assent/internal/test/compat"
)

// differs maps each deliberate break to the words with which the changelog names it.
var differs = map[string]string{
	`assent agent mysql --open-idle: default was "30s", is "1m"`:    "`--open-idle`",
	`assent agent postgres --open-idle: default was "30s", is "1m"`: "`--open-idle`",
}

var recordUsage = flag.String("usage.record", "", "write all commands and flags to this file (scripts/record-release.sh)")

// model is the parser model of the latest command. It is atomic because tests run commands
// concurrently.
var model atomic.Pointer[kong.Node]

// BeforeReset is called by the parser that run builds.
func (*cli) BeforeReset(ctx *kong.Context) error {
	model.Store(ctx.Model.Node)
	return nil
}

// Command lines of the previous release mean the same today.
func TestReleasedUsage(t *testing.T) {
	// The helper assent would leave the other commands out of the model.
	if code := run(t.Context(), []string{"version"}, &streams{nil, io.Discard, t.Output()}); code != exitOK {
		t.Fatal(code)
	}
	now := usages(model.Load(), "assent")
	if *recordUsage != "" {
		var lines bytes.Buffer
		encoder := json.NewEncoder(&lines)
		encoder.SetEscapeHTML(false)
		for _, u := range now {
			if err := encoder.Encode(u); err != nil {
				t.Fatal(err)
			}
		}
		if err := os.WriteFile(*recordUsage, lines.Bytes(), 0o600); err != nil {
			t.Fatal(err)
		}
		return
	}
	unreleased, err := compat.Unreleased("../../CHANGELOG.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, b := range compat.Unannounced(compat.UsageBreaks(releasedUsage(t), now), differs, unreleased) {
		t.Error(b)
	}
}

// releasedUsage reads the recorded commands and flags of the previous release.
func releasedUsage(t *testing.T) []compat.Usage {
	t.Helper()
	file, err := os.Open("../../internal/test/compat/testdata/" + compat.Previous + "/usage.jsonl")
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	var old []compat.Usage
	for lines := json.NewDecoder(file); ; {
		var u compat.Usage
		if err := lines.Decode(&u); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		old = append(old, u)
	}
	if len(old) < 100 {
		t.Fatalf("the release had more than %d commands and flags", len(old))
	}
	return old
}

// usages describes a command and its subcommands, with their flags and arguments.
func usages(command *kong.Node, name string) []compat.Usage {
	u := compat.Usage{Name: name, Kind: compat.Group, Hidden: command.Hidden, Other: command.Aliases}
	if command.Leaf() || command.DefaultCmd != nil {
		u.Kind = compat.Command
	}
	list := []compat.Usage{u}
	for _, f := range command.Flags {
		u := usage(f.Value, name+" --"+f.Name)
		u.Hidden = u.Hidden || f.Hidden || command.Hidden
		for _, alias := range f.Aliases {
			u.Other = append(u.Other, "--"+alias)
		}
		if f.Short != 0 {
			u.Other = append(u.Other, "-"+string(f.Short))
		}
		for _, env := range f.Envs {
			u.Other = append(u.Other, "$"+env)
		}
		list = append(list, u)
	}
	for i, p := range command.Positional {
		u := usage(p, name+" <"+p.Name+">")
		u.Position = i + 1
		u.Hidden = command.Hidden
		list = append(list, u)
	}
	for _, c := range command.Children {
		below := usages(c, name+" "+c.Name)
		for i := range below {
			below[i].Hidden = below[i].Hidden || command.Hidden
		}
		list = append(list, below...)
	}
	return list
}

func usage(v *kong.Value, name string) compat.Usage {
	u := compat.Usage{Name: name, Kind: compat.Value, Required: v.Required, Default: v.Default}
	switch {
	case v.IsBool():
		u.Kind = compat.Switch
	case v.IsCumulative():
		u.Kind = compat.List
	}
	if v.Enum != "" {
		for value := range strings.SplitSeq(v.Enum, ",") {
			u.Values = append(u.Values, strings.TrimSpace(value))
		}
		slices.Sort(u.Values)
	}
	return u
}
