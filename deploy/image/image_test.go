//go:build deep

package image

import (
	"archive/tar"
	"bytes"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/validate"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// spec returns a Spec whose binaries are placeholder files containing the architecture's name.
func spec(t *testing.T) Spec {
	s := Spec{Binaries: map[string]string{}, Version: "v1.2.3", Commit: "0123abc", Date: time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)}
	for _, arch := range []string{"amd64", "arm64"} {
		s.Binaries[arch] = filepath.Join(t.TempDir(), "binary")
		testkit.NoError(t, os.WriteFile(s.Binaries[arch], []byte(arch), 0o600))
	}
	return s
}

func save(t *testing.T, s Spec) string {
	file := filepath.Join(t.TempDir(), "image.tar")
	testkit.NoError(t, Write(file, testkit.Must(Build(s)), "assent"))
	return file
}

// startRegistry starts a registry and returns its address. It requires a login if password is
// set.
func startRegistry(t *testing.T, password string) string {
	store := registry.New(registry.Logger(slog.NewLogLogger(slog.DiscardHandler, slog.LevelInfo)))
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, given, _ := r.BasicAuth(); given != password {
			w.Header().Set("WWW-Authenticate", "Basic")
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		store.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	useLogins(t, "{}")
	return server.Listener.Addr().String()
}

// useLogins replaces the user's Docker configuration.
func useLogins(t *testing.T, config string) {
	dir := t.TempDir()
	testkit.NoError(t, os.WriteFile(filepath.Join(dir, "config.json"), []byte(config), 0o600))
	t.Setenv("DOCKER_CONFIG", dir)
}

func pull(image, arch string) v1.Image {
	return testkit.Must(remote.Image(testkit.Must(name.NewTag(image)), remote.WithPlatform(v1.Platform{OS: "linux", Architecture: arch})))
}

func TestSameInputGivesSameBytes(t *testing.T) {
	first, second := spec(t), spec(t)
	second.Date = second.Date.In(time.FixedZone("", 3600))
	testkit.NoError(t, os.Chtimes(second.Binaries["amd64"], second.Date, second.Date))
	testkit.NoError(t, os.Chmod(second.Binaries["amd64"], 0o777))
	if a, b := testkit.Must(testkit.Must(Build(first)).Digest()), testkit.Must(testkit.Must(Build(second)).Digest()); a != b {
		t.Errorf("the digests are %s and %s", a, b)
	}
	if !bytes.Equal(testkit.Must(os.ReadFile(save(t, first))), testkit.Must(os.ReadFile(save(t, second)))) {
		t.Error("the archives differ")
	}
}

func TestImageHasBinaryNoticesAndRootCertificates(t *testing.T) {
	const want = `
drwxr-xr-x 0:0 etc/
drwxr-xr-x 0:0 etc/ssl/
drwxr-xr-x 0:0 etc/ssl/certs/
-rw-r--r-- 0:0 etc/ssl/certs/ca-certificates.crt
dtrwxrwxrwx 0:0 tmp/
drwxr-xr-x 0:0 var/
drwxr-xr-x 0:0 var/lib/
drwx------ 65532:65532 var/lib/assent/
drwxr-xr-x 0:0 usr/
drwxr-xr-x 0:0 usr/bin/
-rwxr-xr-x 0:0 usr/bin/assent
drwxr-xr-x 0:0 usr/share/
drwxr-xr-x 0:0 usr/share/doc/
drwxr-xr-x 0:0 usr/share/doc/assent/
-rw-r--r-- 0:0 usr/share/doc/assent/THIRD_PARTY_LICENSES`
	s, repository := spec(t), startRegistry(t, "")+"/assent"
	s.Notices = []byte("licences")
	testkit.NoError(t, Push(t.Context(), repository, testkit.Must(Build(s))))
	for arch := range s.Binaries {
		img := pull(repository+":1.2.3", arch)
		listing, files := list(t, img)
		if listing != want {
			t.Errorf("%s has:%s\nwant:%s", arch, listing, want)
		}
		if got := files["usr/share/doc/assent/THIRD_PARTY_LICENSES"]; !bytes.Equal(got, s.Notices) {
			t.Errorf("%s has the notices %q", arch, got)
		}
		roots := files["etc/ssl/certs/ca-certificates.crt"]
		if n := bytes.Count(roots, []byte("BEGIN CERTIFICATE")); n < 50 || !x509.NewCertPool().AppendCertsFromPEM(roots) {
			t.Errorf("%s: its %d root certificates are too few, or unreadable", arch, n)
		}
		config := testkit.Must(img.ConfigFile())
		if binary := string(files["usr/bin/assent"]); binary != arch || config.Architecture != arch || config.Config.User != "65532:65532" {
			t.Errorf("%s has the binary for %s, and %+v", arch, binary, config)
		}
		for label, want := range map[string]string{"version": "v1.2.3", "revision": "0123abc", "created": "2026-01-02T03:04:05Z"} {
			if got := config.Config.Labels["org.opencontainers.image."+label]; got != want {
				t.Errorf("%s: %s is %q, want %q", arch, label, got, want)
			}
		}
	}
}

func list(t *testing.T, img v1.Image) (listing string, files map[string][]byte) {
	files = map[string][]byte{}
	for _, layer := range testkit.Must(img.Layers()) {
		content := testkit.Must(layer.Uncompressed())
		r := tar.NewReader(content)
		for h, err := r.Next(); !errors.Is(err, io.EOF); h, err = r.Next() {
			testkit.NoError(t, err)
			listing += fmt.Sprintf("\n%v %d:%d %s", h.FileInfo().Mode(), h.Uid, h.Gid, h.Name)
			files[h.Name] = testkit.Must(io.ReadAll(r))
			if h.ModTime.Unix() != 0 {
				t.Errorf("%s has a date, which would change the digest: %v", h.Name, h.ModTime)
			}
		}
		testkit.NoError(t, content.Close())
	}
	return listing, files
}

func TestArchiveHasBothFormats(t *testing.T) {
	s, dir := spec(t), t.TempDir()
	s.Version += "+dirty"
	file := save(t, s)
	for tag, arch := range map[string]string{"1.2.3-dirty": "amd64", "latest": "amd64", "1.2.3-dirty-arm64": "arm64", "latest-arm64": "arm64"} {
		_, files := list(t, testkit.Must(tarball.ImageFromPath(file, new(testkit.Must(name.NewTag("assent:"+tag))))))
		if got := string(files["usr/bin/assent"]); got != arch {
			t.Errorf("%s has the binary for %s", tag, got)
		}
	}
	testkit.NoError(t, exec.Command("tar", "-xf", file, "-C", dir).Run())
	top := testkit.Must(layout.ImageIndexFromPath(dir))
	testkit.NoError(t, validate.Index(top))
	var got string
	for _, m := range testkit.Must(top.IndexManifest()).Manifests {
		got += fmt.Sprintln(m.Annotations["io.containerd.image.name"], m.Digest)
	}
	if want := fmt.Sprintf("docker.io/library/assent:1.2.3-dirty %s\ndocker.io/library/assent:latest %[1]s\n", testkit.Must(testkit.Must(Build(s)).Digest())); got != want {
		t.Errorf("the layout has:\n%swant:\n%s", got, want)
	}
}

func TestPushLogsIn(t *testing.T) {
	host, index := startRegistry(t, "password"), testkit.Must(Build(spec(t)))
	if err := Push(t.Context(), host+"/assent:mine", index); err == nil || !strings.Contains(err.Error(), "docker login "+host) {
		t.Errorf("without a login: %v", err)
	}
	useLogins(t, fmt.Sprintf(`{"auths": {%q: {"username": "user", "password": "password"}}}`, host))
	testkit.NoError(t, Push(t.Context(), host+"/assent:mine", index))
}

func TestBadInputIsRejectedWithoutWritingAFile(t *testing.T) {
	index, file := testkit.Must(Build(spec(t))), filepath.Join(t.TempDir(), "image.tar")
	_, none := Build(Spec{})
	_, missing := Build(Spec{Binaries: map[string]string{"arm64": file}})
	for want, err := range map[string]error{
		"needs a binary": none, "image for arm64": missing,
		"cannot name an image": Write(file, index, "two words"),
		"names no registry":    Push(t.Context(), "assent", index),
	} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	if _, err := os.Stat(file); err == nil {
		t.Error("a file was written")
	}
}
