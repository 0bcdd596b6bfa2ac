package config

import (
	"cmp"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/alecthomas/kong"

	"github.com/assent-tx/assent/internal/text/input"
)

// prefix starts the name of every environment variable of Assent.
const prefix = "ASSENT_"

// usedElsewhere lists the variables that belong to no flag. Package discovery reads the first eight, the SDKs' test
// fixtures read ASSENT_BIN, and test builds read the rest.
var usedElsewhere = []string{
	"ASSENT_ENDPOINTS", "ASSENT_ENDPOINTS_FILE", "ASSENT_URL", "ASSENT_ENDPOINTS_CA",
	"ASSENT_TOKEN", "ASSENT_TOKEN_FILE", "ASSENT_CERT", "ASSENT_KEY",
	"ASSENT_BIN", "ASSENT_FAILPOINT", "ASSENT_HASH_CHECK_US", "ASSENT_CLOCK_AHEAD", "ASSENT_MUTANT",
}

// kubernetes matches the variables that Kubernetes sets in every container for a Service whose name begins
// with "assent".
var kubernetes = regexp.MustCompile(`^ASSENT_(\w+_)?(SERVICE_HOST|SERVICE_PORT(_\w+)?|PORT(_\d+_(TCP|UDP|SCTP)(_(PROTO|PORT|ADDR))?)?)$`)

// Unread returns warnings about environment variables that look like settings but are not read. It reports
// their names, never their values. Commands other than serve may run in any user's shell, so they report
// only near misses of their own variables.
func Unread(command *kong.Context) (notes []string) {
	known, own := usedElsewhere, usedElsewhere[:8]
	for _, flag := range command.Selected().Flags {
		own = append(own[:len(own):len(own)], flag.Envs...)
	}
	_ = kong.Visit(command.Model.Node, func(v kong.Visitable, next kong.Next) error { // the visitor never fails
		if flag, ok := v.(*kong.Flag); ok {
			known = append(known[:len(known):len(known)], flag.Envs...)
		}
		return next(nil)
	})
	for _, entry := range os.Environ() {
		name, value, _ := strings.Cut(entry, "=")
		normalized := strings.ToUpper(strings.ReplaceAll(name, "-", "_"))
		if input.Blank(value) && command.Selected().Name == "serve" &&
			slices.ContainsFunc(guards, func(flag string) bool { return variable(flag) == name }) {
			notes = append(notes, fmt.Sprintf("the variable %s is blank and is treated as unset", name))
		}
		if input.Blank(value) || !strings.HasPrefix(normalized, prefix) || slices.Contains(known, name) || kubernetes.MatchString(name) {
			continue
		}
		suggestion := input.Nearest(normalized, own)
		switch {
		case input.Edits(normalized, suggestion) <= max(2, len(suggestion)/6):
			notes = append(notes, fmt.Sprintf("the variable %s is set but not used: did you mean %s?", name, suggestion))
		case command.Selected().Name == "serve":
			notes = append(notes, fmt.Sprintf("the variable %s is set but not used (assent serve --help-all lists the supported variables)", name))
		}
	}
	slices.SortFunc(notes, cmp.Compare[string])
	return notes
}
