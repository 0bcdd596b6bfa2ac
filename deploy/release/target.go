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

// parseTargets reads a list with commas or blanks. An empty one means all.
func parseTargets(list string) ([]target, error) {
	var targets []target
	for name := range strings.FieldsSeq(strings.ReplaceAll(list, ",", " ")) {
		var t target
		t.os, t.arch, _ = strings.Cut(name, "/")
		if !slices.Contains(allTargets, t) {
			return nil, fmt.Errorf("%q is no target: choose from %v", name, allTargets)
		}
		if !slices.Contains(targets, t) {
			targets = append(targets, t)
		}
	}
	if targets == nil {
		return allTargets, nil
	}
	return targets, nil
}

// env also overrides the builder's own settings, which would make a different binary.
func (t target) env() []string {
	return []string{
		"GOOS=" + t.os, "GOARCH=" + t.arch, "CGO_ENABLED=0", "GOFLAGS=-trimpath",
		"GOAMD64=v1", "GOARM64=v8.0", "GOFIPS140=off", "GOEXPERIMENT=", "GOWORK=off",
	}
}

// build writes the binary. What Go would record of git depends on the kind of checkout and on its
// tags, so the stamp of cmd/assent/version.go stands in for it.
func (t target) build(ctx context.Context, s source, file string) error {
	flags := fmt.Sprintf("-s -w -X main.stamp=%s,%s,%s", s.commit, s.date.Format(time.RFC3339), s.version)
	_, err := output(ctx, s.root, t.env(), "go", "build", "-buildvcs=false", "-ldflags", flags, "-o", file, mainPackage)
	return err
}
