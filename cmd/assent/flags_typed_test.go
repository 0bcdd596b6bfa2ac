package main

import (
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/alecthomas/kong"

	"github.com/assent-tx/assent/internal/config"
)

// verbatimFlags take JSON, lock keys, search text, notes and DSNs, in which every character counts.
var verbatimFlags = []string{"op", "after-commit", "check", "lock", "shared", "update", "key", "idempotency-key", "order", "reason", "note", "tables", "dsn", "by-hand", "outbox", "text", "undo-request", "done-body", "refused-body", "undone-body"}

// spellings returns a value for a flag, and the same value as a person might type it.
func spellings(v *kong.Value) (plain, asTyped string) {
	t := v.Target.Type()
	for t.Kind() == reflect.Slice || t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	const id = "0195f3a2-7c1e-7b3d-9f4a-1c2d3e4f5a6b"
	switch zero := reflect.Zero(t); {
	case v.Enum != "":
		plain, asTyped = v.EnumSlice()[0], strings.ToUpper(v.EnumSlice()[0])
	case v.Name == "id" && v.Flag != nil:
		plain, asTyped = id, strings.ToUpper(id)
	case v.Name == "id", v.Tag.PlaceHolder == "ID":
		plain, asTyped = id, strings.ToUpper(id)+"/1/do"
	case v.Tag.PlaceHolder == "CIDR":
		plain, asTyped = "10.0.0.0/8", "10.0.0.0/8,"
	case v.Tag.PlaceHolder == "FILE", v.Tag.PlaceHolder == "DIR", v.Tag.Type == "path":
		plain, asTyped = "/home/me/x", "$HOME/x"
	case t == reflect.TypeFor[time.Duration]():
		plain, asTyped = "720h", "30d"
	case t.Kind() == reflect.Bool:
		plain, asTyped = "true", "true"
	case zero.CanInt(), zero.CanUint(), zero.CanFloat():
		plain, asTyped = "20000", "20 000"
	default:
		plain, asTyped = "a", "a"
	}
	return plain, " “" + asTyped + "”\u200b\r"
}

// Variables and the settings file use the same mappers as the flags.
func TestEveryFlagIsReadAsTyped(t *testing.T) {
	t.Setenv("HOME", "/home/me")
	parser, err := kong.New(&cli{Agent: agentCmd{Databases: agentCommands(databases)}}, config.Flags(databases...), config.Groups)
	if err != nil {
		t.Fatal(err)
	}
	checked := 0
	var visit func(*kong.Node)
	visit = func(command *kong.Node) {
		values := slices.Clone(command.Positional)
		for _, flag := range command.Flags {
			values = append(values, flag.Value)
		}
		for _, v := range values {
			read := func(text string) (any, error) {
				target := reflect.New(v.Target.Type()).Elem()
				err := v.Parse(kong.Scan().PushTyped(text, kong.FlagValueToken), target)
				return target.Interface(), err
			}
			plain, asTyped := spellings(v)
			want, err := read(plain)
			if err != nil {
				t.Errorf("%s: %s needs a case in spellings: %v", command.Path(), v.Name, err)
			}
			got, err := read(asTyped)
			same := err == nil && reflect.DeepEqual(got, want)
			// Some of the names also belong to a switch, or to a flag that takes a keyword.
			verbatim := slices.Contains(verbatimFlags, v.Name) && !v.IsBool() && v.Enum == "" && v.Tag.PlaceHolder != "REASON"
			if same == verbatim {
				t.Errorf("%s: %s reads %q as %q (%v); listed as verbatim: %v", command.Path(), v.Name, asTyped, got, err, verbatim)
			}
			checked++
		}
		for _, child := range command.Children {
			visit(child)
		}
	}
	visit(parser.Model.Node)
	if checked < 300 {
		t.Errorf("only %d flags and arguments were found", checked)
	}
}

// "$ID-1" and "$ID-2" are meant as two transactions. Read as $ID, the second would report the
// outcome of the first and never run.
func TestIDOfNewTransactionIsNotShortened(t *testing.T) {
	const id = "0195f3a2-7c1e-7b3d-9f4a-1c2d3e4f5a6b"
	parser, err := kong.New(&cli{Agent: agentCmd{Databases: agentCommands(databases)}}, config.Flags(databases...), config.Groups)
	if err != nil {
		t.Fatal(err)
	}
	for _, command := range []string{"submit", "begin"} {
		for text, want := range map[string]string{
			id + "-2": id + "-2", id + "-": id + "-", "refund-" + id: "refund-" + id, id + "/1/do": id + "/1/do",
			strings.ToUpper(strings.ReplaceAll(id, "-", "")): id,
		} {
			parsed, err := kong.Trace(parser, []string{"txn", command, "--id", text})
			if err != nil {
				t.Fatal(err)
			}
			flags := parsed.Flags()
			flag := flags[slices.IndexFunc(flags, func(f *kong.Flag) bool { return f.Name == "id" })]
			if got := parsed.FlagValue(flag); got != want {
				t.Errorf("txn %s --id %s is read as %v, want %s", command, text, got, want)
			}
		}
	}
}
