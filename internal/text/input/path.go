package input

import (
	"fmt"
	"os"
	"regexp"
	"runtime"
	"strings"
	"unicode"
)

// Path resolves a path that no shell has processed. It applies Value, and expands ~ and variables as a shell
// would. It rejects text that would probably become part of the file name by mistake.
func Path(s string) (string, error) { return pathOn(runtime.GOOS, s) }

func pathOn(system, s string) (string, error) {
	onWindows := system == "windows"
	path := Value(s)
	bad := func(why string) (string, error) {
		return "", fmt.Errorf("%s is not a valid file path: %s", quoted(s), why)
	}
	if rest, home := strings.CutPrefix(path, "~"); home {
		switch dir, err := os.UserHomeDir(); {
		case rest != "" && rest[0] != '/' && (!onWindows || rest[0] != '\\'):
			return bad("write out another user's home directory in full; for a name that begins with ~, use ./~")
		case err != nil:
			return bad("this user has no home directory: HOME is not set")
		default:
			path = dir + rest
		}
	}
	var missing string
	path = os.Expand(path, func(name string) string {
		value, set := os.LookupEnv(name)
		if !set || value == "" {
			missing = name
		}
		return value
	})
	switch {
	case missing != "":
		return bad(fmt.Sprintf("the variable %q in it is not set", missing))
	case strings.HasPrefix(path, "file:"), strings.Contains(path, "://"):
		return bad("it is a URL: specify only the path")
	case !onWindows && windows.MatchString(path):
		return bad("it is a Windows path")
	case strings.Contains(path, "$("), strings.Contains(path, "`"), placeholder.MatchString(path):
		return bad("it contains a command or placeholder that is not expanded here: replace that with its value")
	case strings.Contains(path, " #"):
		return bad("it is followed by a comment")
	case settingPrefix.MatchString(path):
		return bad("it begins with the name of a setting: specify only the path")
	case strings.HasSuffix(path, ","), strings.HasSuffix(path, ";"):
		return bad("it ends with a comma or semicolon")
	case strings.ContainsFunc(path, func(r rune) bool { return r > '~' && isInvisible(r) }):
		return bad("it contains a non-ASCII space or an invisible character")
	case strings.ContainsFunc(path, unicode.IsControl):
		return bad("it contains a line break or another control character")
	case strings.ContainsAny(path[:min(len(path), 1)], "\"'"), strings.HasSuffix(path, `"`), strings.HasSuffix(path, "'"):
		return bad("a quote is missing")
	}
	return path, nil
}

var (
	windows = regexp.MustCompile(`^([A-Za-z]:[\\/]|\\\\|\.{1,2}\\)`)
	// placeholders of Windows, systemd units, templates and manuals
	placeholder   = regexp.MustCompile(`%\w+%|^%[a-zA-Z](/|$)|\{\{.*\}\}|<[\w -]+>`)
	settingPrefix = regexp.MustCompile(`^(--?[\w-]+[= ]|[\w-]+= ?[/.~]|[\w-]+: )`)
)

func quoted(s string) string { return fmt.Sprintf("%.200q", Masked(s)) }
