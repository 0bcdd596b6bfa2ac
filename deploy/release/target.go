package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
)

const mainPackage = "./cmd/assent"

// target is a platform that a binary is built for.
type target struct{ os, arch string }

var allTargets = []target{{"linux", "amd64"}, {"linux", "arm64"}, {"darwin", "amd64"}, {"darwin", "arm64"}, {"windows", "amd64"}}

func (t target) String() string { return t.os + "/" + t.arch }

// parseTargets parses a list of platforms and SDKs, separated by commas or spaces. An empty list means all.
func parseTargets(list string) (targets []target, sdks []sdk, err error) {
	for name := range strings.FieldsSeq(strings.ReplaceAll(list, ",", " ")) {
		if i := slices.IndexFunc(allSDKs, func(k sdk) bool { return k.name == name }); i >= 0 {
			if !slices.Contains(sdks, allSDKs[i]) {
				sdks = append(sdks, allSDKs[i])
			}
			continue
		}
		var t target
		t.os, t.arch, _ = strings.Cut(name, "/")
		if !slices.Contains(allTargets, t) {
			return nil, nil, fmt.Errorf("%q is no target: choose from %v and %v", name, allTargets, allSDKs)
		}
		if !slices.Contains(targets, t) {
			targets = append(targets, t)
		}
	}
	if targets == nil && sdks == nil {
		return allTargets, allSDKs, nil
	}
	return targets, sdks, nil
}

// compilerFlags match those of scripts/go.sh, so that a release consists of the packages that the tests have compiled.
const compilerFlags = "-trimpath -gcflags=all=-dwarf=false '-gcflags=github.com/redis/go-redis/v9=-dwarf=false -l'"

// env returns the target's build environment. It overrides local settings that would change the binary.
func (t target) env() []string {
	return []string{
		"GOOS=" + t.os, "GOARCH=" + t.arch, "CGO_ENABLED=0", "GOFLAGS=" + compilerFlags,
		"GOAMD64=v1", "GOARM64=v8.0", "GOFIPS140=off", "GOEXPERIMENT=", "GOWORK=off",
		"GOGC=off", "GOMEMLIMIT=1500MiB", // these only make the compiler faster
	}
}

// build compiles the binary. Go's own VCS stamping depends on the kind of checkout and on its tags, so
// build disables it and sets the stamp in cmd/assent/version.go instead.
func (t target) build(ctx context.Context, s source, file string) error {
	flags := fmt.Sprintf("-s -w -X main.stamp=%s,%s,%s", s.commit, s.date.Format(time.RFC3339), s.version)
	_, err := output(ctx, s.root, t.env(), "go", "build", "-buildvcs=false", "-ldflags", flags, "-o", file, mainPackage)
	return err
}
