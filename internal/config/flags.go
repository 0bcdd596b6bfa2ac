package config

import (
	"fmt"
	"net/netip"
	"os"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/alecthomas/kong"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/text/input"
)

// Flags returns an option that normalizes the values of all flags with package input. It also assigns
// environment variables to the flags of `serve`: --max-keys becomes ASSENT_MAX_KEYS. databases lists the
// kinds of database for which agents exist.
func Flags(databases ...agent.Kind) kong.Option {
	return kong.OptionFunc(func(k *kong.Kong) error {
		for _, option := range append(numbers(), kong.Bind(Databases(databases)), kong.PostBuild(func(k *kong.Kong) error {
			Databases(databases).tailor(k.Model.Node)
			settle(k.Model.Node)
			return nil
		})) {
			if err := option.Apply(k); err != nil {
				return err
			}
		}
		return nil
	})
}

// blankDisables lists the settings that a blank value turns off. For all others, blank counts as unset, so
// that a variable that was left empty by accident does not override the file.
var blankDisables = []string{"grpc"}

// guards lists the security settings, and the configuration file that may hold them. If one of them is
// blank, the log warns that it counts as unset.
var guards = []string{
	"config", "allow-network", "peer-cert", "peer-key", "peer-ca",
	"secure", "tls-cert", "tls-key", "client-ca", "identities", "signing-keys", "participant-cert", "participant-key", "audit-log",
}

// settle sets up the flags of a command and of its subcommands.
func settle(command *kong.Node) {
	for _, flag := range command.Flags {
		if command.Name == "serve" {
			flag.Envs = []string{variable(flag.Name)}
		}
		flag.Envs = slices.DeleteFunc(slices.Clone(flag.Envs), func(name string) bool {
			text, set := os.LookupEnv(name)
			return set && input.Blank(text) && !slices.Contains(blankDisables, flag.Name)
		})
		flag.Tag.Envs = flag.Envs
		route(flag.Value)
	}
	for _, argument := range command.Positional {
		route(argument)
	}
	for _, c := range command.Children {
		settle(c)
	}
}

// isSet reports whether the command line, the environment or the configuration file sets a flag of `serve`.
func isSet(ctx *kong.Context, name string) bool {
	return !input.Blank(os.Getenv(variable(name))) ||
		slices.ContainsFunc(ctx.Path, func(p *kong.Path) bool { return p.Flag != nil && p.Flag.Name == name })
}

// route passes a flag or an argument through the reader that its placeholder, name or type calls for.
// Only what verbatim selects is exempt, so a new flag is covered without further work.
func route(v *kong.Value) {
	each := func(read func(string) string) func(string) (string, error) {
		return func(text string) (string, error) {
			if !v.IsSlice() || v.Tag.Sep != ',' {
				return read(text), nil
			}
			list := input.List(text)
			for i := range list {
				list[i] = read(list[i])
			}
			return strings.Join(list, ","), nil
		}
	}
	switch kind := v.Tag.PlaceHolder; {
	case verbatim(v):
	case kind == "FILE", kind == "DIR", v.Tag.Type == "path", v.Name == "file":
		v.Mapper = reader{v.Mapper, located}
	case kind == "CIDR":
		v.Mapper = reader{v.Mapper, networks}
	case v.Name == "id" && v.Flag != nil: // --id names a new transaction
		v.Mapper = reader{v.Mapper, each(input.WholeTransactionID)}
	case kind == "ID", v.Name == "id":
		v.Mapper = reader{v.Mapper, each(input.TransactionID)}
	case v.Enum != "" && v.Enum == strings.ToLower(v.Enum):
		v.Mapper = reader{v.Mapper, each(func(text string) string { return strings.ToLower(input.Value(text)) })}
	default:
		v.Mapper = reader{v.Mapper, each(input.Value)}
	}
}

// verbatim reports whether a value must be kept exactly as given, as for payloads, lock keys and notes. A DSN
// is left to the database's own parser, because kong's errors would reveal it.
func verbatim(v *kong.Value) bool {
	kind := v.Tag.PlaceHolder
	if kind == "" {
		return v.Name == "reason" || v.Name == "note"
	}
	return slices.Contains([]string{"DSN", "TEXT", "JSON", "KEY"}, kind[strings.LastIndex(kind, "=")+1:])
}

func variable(flag string) string {
	return prefix + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// located expands a path that no shell has processed. An existing file with the literal name takes precedence.
func located(text string) (string, error) {
	if _, err := os.Lstat(text); err == nil || text == "-" {
		return text, nil
	}
	return input.Path(text)
}

// networks validates and normalizes a comma-separated list of CIDR networks.
func networks(text string) (string, error) {
	list := input.List(text)
	for _, entry := range list {
		if _, err := netip.ParsePrefix(entry); err != nil {
			return "", fmt.Errorf("%.60q is not a valid network: "+
				"use the form 10.0.0.0/8, or 10.0.0.1/32 for one address, and separate several with commas", entry)
		}
	}
	return strings.Join(list, ","), nil
}

// reader is a kong.Mapper that normalizes a value with normalize before the wrapped mapper decodes it.
type reader struct {
	kong.Mapper
	normalize func(string) (string, error)
}

// IsBoolFromValue implements kong.BoolMapperExt, by which kong recognizes a *bool as a flag without a value.
func (r reader) IsBoolFromValue(target reflect.Value) bool {
	wrapped, ok := r.Mapper.(kong.BoolMapperExt)
	return ok && wrapped.IsBoolFromValue(target)
}

// Decode implements kong.Mapper.
func (r reader) Decode(ctx *kong.DecodeContext, target reflect.Value) error {
	token := ctx.Scan.Peek()
	if token.IsValue() && (token.Type == kong.FlagValueToken || !ctx.Value.IsBool()) { // the token after a boolean flag is not its value
		if text, ok := token.Value.(string); ok {
			value, err := r.normalize(text)
			if err != nil {
				return err
			}
			ctx.Scan.Pop()
			ctx.Scan.PushTyped(value, kong.FlagValueToken)
		}
	}
	return r.Mapper.Decode(ctx, target)
}

// numbers returns the mappers for numbers and durations.
func numbers() (options []kong.Option) {
	known := kong.NewRegistry().RegisterDefaults()
	for _, t := range []reflect.Type{reflect.TypeFor[int](), reflect.TypeFor[int64](), reflect.TypeFor[uint32](), reflect.TypeFor[uint64]()} {
		options = append(options, kong.KindMapper(t.Kind(), reader{known.ForType(t), input.Integer}))
	}
	options = append(options,
		kong.KindMapper(reflect.Float64, reader{known.ForType(reflect.TypeFor[float64]()), func(text string) (string, error) {
			f, err := input.Float(text)
			return strconv.FormatFloat(f, 'g', -1, 64), err
		}}))
	duration := reflect.TypeFor[time.Duration]()
	return append(options, kong.TypeMapper(duration, reader{known.ForType(duration), func(text string) (string, error) {
		d, err := input.Duration(text)
		return d.String(), err
	}}))
}
