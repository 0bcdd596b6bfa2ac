package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/mod/module"
)

// sdk is a directory of sdk/, whose build.sh writes the packages for one language.
type sdk struct{ name, toolchain string }

var allSDKs = []sdk{
	{"typescript", "Node.js 26 or later, and npm"},
	{"python", "Python 3.15 or later, with venv"},
	{"java", "a JDK 25 or later, and Maven 3.10"},
}

func (k sdk) String() string { return k.name }

// build adds the SDK's packages to stage. work is a temporary directory.
func (k sdk) build(ctx context.Context, s source, work, stage string) error {
	out := filepath.Join(work, k.name)
	if err := os.Mkdir(out, 0o700); err != nil {
		return err
	}
	dir := filepath.Join(s.root, "sdk", k.name)
	env := []string{fmt.Sprint("SOURCE_DATE_EPOCH=", s.date.Unix())}
	// Jars and tarballs record the modes of generated files, which must not depend on the user's umask.
	if _, err := output(ctx, dir, env, "sh", "-c", `umask 022 && exec "$@"`, "sh", filepath.Join(dir, "build.sh"),
		s.sdkVersion(), out); err != nil {
		return fmt.Errorf("%w\nthe target %s needs %s; TARGETS can leave it out", err, k, k.toolchain)
	}
	files, err := os.ReadDir(out)
	if err != nil {
		return err
	}
	if len(files) == 0 {
		return fmt.Errorf("sdk/%s/build.sh wrote no file", k)
	}
	for _, f := range files {
		// The next release would not remove a file with another name.
		if !f.Type().IsRegular() || !strings.HasPrefix(f.Name(), filePrefix) {
			return fmt.Errorf("sdk/%s/build.sh wrote %s, but may write only files named %s*", k, f.Name(), filePrefix)
		}
		if err := os.Rename(filepath.Join(out, f.Name()), filepath.Join(stage, f.Name())); err != nil {
			return err
		}
	}
	return nil
}

// sdkVersion returns the version of the SDKs' packages. Python has no equivalent of a pseudo-version, so all
// development builds share one.
func (s source) sdkVersion() string {
	if !isVersion(s.version) || module.IsPseudoVersion(s.version) {
		return "0.0.0-dev"
	}
	return s.version[1:]
}
