package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/google/go-containerregistry/pkg/name"

	"github.com/assent-tx/assent/deploy/image"
	"github.com/assent-tx/assent/deploy/packages"
)

// options holds the command-line flags.
type options struct{ root, out, version, targets, push string }

// release builds a release. It touches neither the output directory nor a registry until every file is built.
func release(ctx context.Context, o options, log io.Writer) error {
	targets, sdks, err := parseTargets(o.targets)
	if err != nil {
		return err
	}
	if err := checkPush(o.push, targets); err != nil {
		return err
	}
	s, err := describe(ctx, o.root, o.version)
	if err != nil {
		return err
	}
	work, err := os.MkdirTemp("", "assent-release-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(work)
	stage := filepath.Join(work, "files")
	if err := os.Mkdir(stage, 0o700); err != nil {
		return err
	}

	// The SDKs come first, so that a missing toolchain is reported before the slow builds.
	for _, k := range sdks {
		fmt.Fprintln(log, "building", s.sdkVersion(), "for", k)
		if err := k.build(ctx, s, work, stage); err != nil {
			return err
		}
	}
	if len(targets) == 0 {
		return deliver(stage, o.out, log)
	}

	// Collect the notices of all targets, so that a file does not depend on which targets are selected.
	licences, err := notices(ctx, s.root, allTargets...)
	if err != nil {
		return err
	}
	spec := image.Spec{Binaries: map[string]string{}, Version: s.version, Commit: s.commit, Date: s.date, Notices: licences}
	for _, t := range targets {
		fmt.Fprintln(log, "building", s.version, "for", t)
		binary := filepath.Join(work, t.os+"_"+t.arch)
		if err := t.build(ctx, s, binary); err != nil {
			return err
		}
		if err := pack(stage, s, t, binary, licences); err != nil {
			return fmt.Errorf("%s: %w", t, err)
		}
		if t.os == "linux" {
			spec.Binaries[t.arch] = binary
		}
	}
	if len(spec.Binaries) == 0 {
		return deliver(stage, o.out, log)
	}

	index, err := image.Build(spec)
	if err != nil {
		return err
	}
	digest, err := index.Digest()
	if err != nil {
		return err
	}
	if err := errors.Join(image.Write(filepath.Join(stage, s.file("image.tar")), index, "assent"), ctx.Err()); err != nil {
		return err
	}
	if err := deliver(stage, o.out, log); err != nil {
		return err
	}
	fmt.Fprintln(log, "the image is", digest)
	if o.push == "" {
		return nil
	}
	fmt.Fprintln(log, "pushing it to", o.push)
	return image.Push(ctx, o.push, index)
}

// checkPush validates -push, so that a mistake is reported before the slow builds.
func checkPush(repository string, targets []target) error {
	if repository == "" {
		return nil
	}
	if tag, err := name.NewTag(repository, name.WithDefaultRegistry("")); err != nil || tag.RegistryStr() == "" {
		return fmt.Errorf("cannot push to %q: write it like registry.example.com/assent", repository)
	}
	if !slices.ContainsFunc(targets, func(t target) bool { return t.os == "linux" }) {
		return errors.New("there is no image to push: add linux/amd64 or linux/arm64 to the targets")
	}
	return nil
}

// pack writes the files of one target: archive, SBOM and packages.
func pack(dir string, s source, t target, binary string, licences []byte) error {
	program, err := os.ReadFile(binary)
	if err != nil {
		return err
	}
	own, err := os.ReadFile(filepath.Join(s.root, "LICENSE"))
	if err != nil {
		return err
	}
	command, ending, compress := "assent", ".tar.gz", tarGz
	if t.os == "windows" {
		command, ending, compress = "assent.exe", ".zip", zipped
	}
	archive, err := compress([]entry{{command, 0o755, program}, {"LICENSE", 0o644, own}, {"THIRD_PARTY_LICENSES", 0o644, licences}}, s.date)
	if err != nil {
		return err
	}
	bom, err := sbom(s, t, program)
	if err != nil {
		return err
	}
	if t.os == "linux" {
		if _, err := packages.Write(dir,
			packages.Spec{Root: s.root, Binary: binary, Version: s.version, Arch: t.arch, Date: s.date, Notices: licences}); err != nil {
			return err
		}
	}
	file := filepath.Join(dir, s.file(t.os+"_"+t.arch))
	return errors.Join(os.WriteFile(file+ending, archive, 0o644), os.WriteFile(file+".cdx.json", bom, 0o644))
}
