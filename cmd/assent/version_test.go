package main

import (
	"fmt"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/core/txn"
)

func TestVersionIsDerivedForEveryKindOfBuild(t *testing.T) {
	const (
		short    = "0123456789ab"
		commit   = short + "cdef0123456789abcdef01234567"
		date     = "2026-03-04T05:06:07Z"
		pseudo   = "v1.2.4-0.20260304050607-" + short
		unfilled = "$Format:%H,%cI,%(describe)$"
	)
	checkout := []debug.BuildSetting{{Key: "vcs.revision", Value: commit}, {Key: "vcs.time", Value: date}}
	for name, c := range map[string]struct {
		stamp, module string
		settings      []debug.BuildSetting
		want          origin
	}{
		"copied files":           {unfilled, "(devel)", nil, origin{Version: "unversioned"}},
		"changed checkout":       {unfilled, pseudo + "+dirty", checkout, origin{pseudo + "+dirty", commit, date}},
		"go install of a tag":    {unfilled, "v1.2.3", nil, origin{Version: "v1.2.3"}},
		"go install of a commit": {unfilled, pseudo, nil, origin{pseudo, short, date}},
		"release":                {commit + "," + date + ",v1.2.3", "(devel)", nil, origin{"v1.2.3", commit, date}},
		"archive without a tag":  {commit + ",2026-03-04T07:06:07+02:00,", "(devel)", nil, origin{short, commit, date}},
		"archive by an old git":  {commit + "," + date + ",%(describe:a,b)", "(devel)", nil, origin{short, commit, date}},
		"archive in a checkout":  {"fedc," + date + ",v1.2.3", pseudo, checkout, origin{"v1.2.3", "fedc", date}},
	} {
		if got := originOf(c.stamp, &debug.BuildInfo{Main: debug.Module{Version: c.module}, Settings: c.settings}); got != c.want {
			t.Errorf("%s: %+v, want %+v", name, got, c.want)
		}
	}
}

func TestVersionPrintsRecordLevel(t *testing.T) {
	for output, want := range map[string]string{"text": "\nrecord level  %d\n", "json": `"level":"%d"`} {
		if _, out, _ := assent(t, "", "version", "-o", output); !strings.Contains(out, fmt.Sprintf(want, txn.Level)) {
			t.Errorf("as %s: %s", output, out)
		}
	}
}
