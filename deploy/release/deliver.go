package main

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

const (
	sumsFile   = "SHA256SUMS"
	filePrefix = "assent" // of every other file of a release
)

// deliver replaces the release in out with the files in stage. It writes the checksum file last, so that
// file's presence shows that the release is complete.
func deliver(stage, out string, log io.Writer) error {
	files, err := os.ReadDir(stage)
	if err != nil {
		return err
	}
	if err := errors.Join(os.MkdirAll(out, 0o755), removeRelease(out)); err != nil {
		return err
	}
	var sums []byte
	for _, f := range files {
		data, err := os.ReadFile(filepath.Join(stage, f.Name()))
		if err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(out, f.Name()), data, 0o644); err != nil {
			return err
		}
		sums = fmt.Appendf(sums, "%x  %s\n", sha256.Sum256(data), f.Name())
		fmt.Fprintf(log, "%6.2f MB  %s\n", float64(len(data))/1e6, f.Name())
	}
	return os.WriteFile(filepath.Join(out, sumsFile), sums, 0o644)
}

// removeRelease removes the files of the previous release, as listed in its checksum file, and no others.
func removeRelease(dir string) error {
	sums, err := os.ReadFile(filepath.Join(dir, sumsFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	for name := range strings.FieldsSeq(string(sums)) {
		if !strings.HasPrefix(name, filePrefix) || name != filepath.Base(name) {
			continue
		}
		if err := os.Remove(filepath.Join(dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return os.Remove(filepath.Join(dir, sumsFile))
}
