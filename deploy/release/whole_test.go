//go:build deploy

package main

import (
	"archive/zip"
	"crypto/sha256"
	"debug/buildinfo"
	"debug/elf"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	cdx "github.com/CycloneDX/cyclonedx-go"
	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

var only = flag.String("targets", "", "the targets of TestWholeReleaseIsCompleteAndReproducible, with linux among them (default: all)")

// mostBytes limits the binary's size, so that a large dependency cannot be added unnoticed.
const mostBytes = 80e6

// sdkFiles are the packages of v1.2.3. Each SDK's test.sh installs its package and runs it.
var sdkFiles = map[string][]string{
	"typescript": {"assent-tx-sdk-1.2.3.tgz"},
	"python":     {"assent_tx-1.2.3-py3-none-any.whl"},
	"java":       {"assent-java-1.2.3.jar", "assent-spring-boot-starter-1.2.3.jar"},
}

func TestWholeReleaseIsCompleteAndReproducible(t *testing.T) {
	targets, sdks, err := parseTargets(*only)
	testkit.NoError(t, err)
	repo, commit := repository(t)
	o := options{root: repo, out: t.TempDir(), version: "v1.2.3", targets: *only, push: serveRegistry(t) + "/assent"}
	var log strings.Builder
	testkit.NoError(t, release(t.Context(), o, io.MultiWriter(&log, t.Output())))

	files := []string{"assent_1.2.3_image.tar"}
	for _, k := range sdks {
		files = append(files, sdkFiles[k.name]...)
	}
	for _, target := range targets {
		base := "assent_1.2.3_" + target.os + "_" + target.arch
		archive, program := base+".tar.gz", "assent"
		switch target.os {
		case "windows":
			archive, program = base+".zip", "assent.exe"
		case "linux":
			for _, format := range []string{".deb", ".rpm", ".apk"} {
				files = append(files, "assent_1.2.3_"+target.arch+format)
			}
		}
		files = append(files, archive, base+".cdx.json")
		t.Run(target.String(), func(t *testing.T) {
			dir := unpack(t, filepath.Join(o.out, archive))
			wantFiles(t, dir, program, "LICENSE", "THIRD_PARTY_LICENSES")
			checkContents(t, target, read(t, dir, program), read(t, o.out, base+".cdx.json"), read(t, dir, "THIRD_PARTY_LICENSES"))
			if target.os == "linux" {
				runOnLinux(t, dir, target.arch, o.version, commit)
			}
		})
	}
	wantFiles(t, o.out, append(files, sumsFile)...)
	if out := command(t, o.out, []string{"LC_ALL=C"}, "sha256sum", "--check", sumsFile); strings.Count(out, ": OK") != len(files) {
		t.Errorf("want checksums of %d files:\n%s", len(files), out)
	}

	t.Run("pushed", func(t *testing.T) {
		tag, err := name.NewTag(o.push + ":1.2.3")
		testkit.NoError(t, err)
		pushed, err := remote.Head(tag, remote.WithContext(t.Context()))
		testkit.NoError(t, err)
		if !strings.Contains(log.String(), pushed.Digest.String()) {
			t.Errorf("the registry has another image: %s", pushed.Digest)
		}
	})
	t.Run("reproducible from another checkout", func(t *testing.T) {
		again := options{root: t.TempDir(), out: t.TempDir(), targets: *only}
		git(t, repo, "tag", o.version)
		git(t, repo, "worktree", "add", again.root, o.version)
		t.Setenv("GOAMD64", "v3")
		t.Setenv("GOFLAGS", "-tags=failpoints")
		testkit.NoError(t, release(t.Context(), again, io.Discard))
		if first, second := read(t, o.out, sumsFile), read(t, again.out, sumsFile); first != second {
			t.Errorf("first:\n%s\nthen:\n%s", first, second)
		}
	})
}

func TestSourceArchiveEmbedsVersion(t *testing.T) {
	repo, commit := repository(t)
	git(t, repo, "tag", "v1.2.3")
	git(t, repo, "archive", "--output=source.tar.gz", "v1.2.3")
	dir := unpack(t, filepath.Join(repo, "source.tar.gz"))
	wantVersion(t, command(t, dir, nil, "go", "run", mainPackage, "version", "-o", "json"), "v1.2.3", commit)
}

func unpack(t *testing.T, archive string) (dir string) {
	t.Helper()
	dir = t.TempDir()
	if filepath.Ext(archive) != ".zip" {
		command(t, dir, nil, "tar", "-xzf", archive)
		return dir
	}
	files, err := zip.OpenReader(archive)
	testkit.NoError(t, err)
	defer files.Close()
	testkit.NoError(t, os.CopyFS(dir, files))
	return dir
}

// checkContents checks a binary against its target, SBOM and licence notices.
func checkContents(t *testing.T, target target, binary, bomText, licences string) {
	t.Helper()
	t.Logf("%d bytes", len(binary))
	if len(binary) > mostBytes {
		t.Error("the binary has grown: README.md says how to see what is in it")
	}
	info, err := buildinfo.Read(strings.NewReader(binary))
	testkit.NoError(t, err)
	if text := info.String(); !strings.Contains(text, "GOOS="+target.os) || !strings.Contains(text, "GOARCH="+target.arch) {
		t.Errorf("built with %v", info.Settings)
	}
	var bom cdx.BOM
	testkit.NoError(t, cdx.NewBOMDecoder(strings.NewReader(bomText), cdx.BOMFileFormatJSON).Decode(&bom))
	if sum := (*bom.Metadata.Component.Hashes)[0].Value; sum != fmt.Sprintf("%x", sha256.Sum256([]byte(binary))) {
		t.Errorf("the SBOM describes a different binary: %s", sum)
	}
	for _, m := range info.Deps {
		if !slices.ContainsFunc(*bom.Components, func(c cdx.Component) bool { return c.Name == m.Path && c.Version == m.Version }) {
			t.Errorf("%s is not in the SBOM", m.Path)
		}
		if !strings.Contains(licences, m.Path+"@"+m.Version) {
			t.Errorf("the licence of %s is missing", m.Path)
		}
	}
}

func runOnLinux(t *testing.T, dir, arch, version, commit string) {
	t.Helper()
	file, err := elf.Open(filepath.Join(dir, "assent"))
	testkit.NoError(t, err)
	defer file.Close()
	if file.Section(".dynamic") != nil || file.Section(".symtab") != nil {
		t.Error("the binary is not static and stripped")
	}
	if arch == runtime.GOARCH {
		try(t, dir, version, commit)
		return
	}
	emulator, err := exec.LookPath(map[string]string{"amd64": "qemu-x86_64", "arm64": "qemu-aarch64"}[arch])
	if err != nil {
		t.Fatal("install qemu-user:", err)
	}
	wantVersion(t, command(t, dir, nil, emulator, "./assent", "version", "-o", "json"), version, commit)
}
