package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"regexp"
	"runtime"
	"runtime/debug"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/core/txn"
)

// versionCmd is `assent version`.
type versionCmd struct {
	Output string `short:"o" default:"text" enum:"text,json" help:"Output format: text or json."`
}

// Help is shown by --help.
func (*versionCmd) Help() string {
	return `The record level is the highest level of the log that this binary reads and writes.
It cannot open data that has reached a higher one. The commit and its date are shown
if they were known at build time.`
}

// Run prints the version.
func (c *versionCmd) Run(std *streams) error {
	o, platform := buildOrigin(), runtime.GOOS+"/"+runtime.GOARCH
	if c.Output == "json" {
		return json.NewEncoder(std.out).Encode(struct {
			origin
			Level    int    `json:"level,string"` // consumers may decode the output as a map of strings
			Go       string `json:"go"`
			Platform string `json:"platform"`
		}{o, txn.Level, runtime.Version(), platform})
	}
	text := fmt.Sprintf("assent %s (%s, %s)\nrecord level  %d\n", o.Version, runtime.Version(), platform, txn.Level)
	if o.Commit != "" {
		text += fmt.Sprintf("commit        %s\ndate          %s\n", o.Commit, o.Date)
	}
	_, err := io.WriteString(std.out, text)
	return err
}

// stamp is "commit,date,version". A release sets it through the linker, and git archive fills it in
// (see .gitattributes).
var stamp = "$Format:%H,%cI,%(describe:tags=true,match=v[0-9]*)$"

// origin is the source that a binary was built from.
type origin struct {
	Version string `json:"version"`
	Commit  string `json:"commit,omitempty"`
	Date    string `json:"date,omitempty"` // of the commit
}

func version() string { return buildOrigin().Version }

func buildOrigin() origin {
	info, _ := debug.ReadBuildInfo()
	return originOf(stamp, cmp.Or(info, &debug.BuildInfo{}))
}

// pseudoVersion matches the date and commit in the version that Go assigns to an untagged commit.
var pseudoVersion = regexp.MustCompile(`[-.](\d{14})-([0-9a-f]{12})$`)

func originOf(stamp string, info *debug.BuildInfo) origin {
	o := origin{Version: info.Main.Version}
	if m := pseudoVersion.FindStringSubmatch(o.Version); m != nil {
		o.Date, o.Commit = inUTC("20060102150405", m[1]), m[2]
	}
	for _, s := range info.Settings {
		switch s.Key {
		case "vcs.revision":
			o.Commit = s.Value
		case "vcs.time":
			o.Date = s.Value
		}
	}
	// The stamp takes precedence: a source archive may have been unpacked inside an unrelated repository.
	if parts := strings.SplitN(stamp, ",", 3); len(parts) == 3 && stamp[0] != '$' {
		o = origin{Commit: parts[0], Date: inUTC(time.RFC3339, parts[1]), Version: parts[2]}
	}
	if !strings.HasPrefix(o.Version, "v") {
		o.Version = cmp.Or(o.Commit[:min(12, len(o.Commit))], "unversioned")
	}
	return o
}

func inUTC(layout, date string) string {
	t, err := time.Parse(layout, date)
	if err != nil {
		return date
	}
	return t.UTC().Format(time.RFC3339)
}
