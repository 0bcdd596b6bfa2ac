package input

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestSecretIsRenewed(t *testing.T) {
	file := filepath.Join(t.TempDir(), "secret")
	write := func(text string, mode os.FileMode) {
		if err := errors.Join(os.WriteFile(file, []byte(text), mode), os.Chmod(file, mode)); err != nil {
			t.Fatal(err)
		}
	}
	reads, failures := 0, 0
	read := func() ([]byte, error) { reads++; return ReadSecret(file, 100) }
	failed := func(error) { failures++ }
	write("a", 0o604)
	if _, err := Renew(read, failed, file); !errors.Is(err, ErrExposed) || !strings.Contains(err.Error(), "chmod o-rw "+file) {
		t.Fatalf("world-readable file: %v", err)
	}
	write("a", 0o640)
	r, err := Renew(read, failed, file)
	if err != nil {
		t.Fatal(err)
	}
	if r.Fresh(); reads != 2 {
		t.Errorf("%d reads, though nothing has changed since the second, want 2", reads)
	}
	for _, step := range []struct {
		text     string
		mode     os.FileMode
		want     string
		failures int
	}{{"b", 0o600, "b", 0}, {"c", 0o644, "b", 1}, {"c", 0o644, "b", 1}, {"c", 0o600, "c", 1}, {"d", 0o602, "c", 2}} {
		write(step.text, step.mode)
		if got := string(r.Fresh()); got != step.want || string(r.Get()) != got || failures != step.failures {
			t.Errorf("%+v: %q after %d failures", step, got, failures)
		}
	}
}

// Kubernetes mounts secrets and service account tokens read-only and with mode 0644, so chmod cannot help.
func TestExposedSecretInKubernetesVolumeSuggestsFSGroup(t *testing.T) {
	volume := t.TempDir()
	file := filepath.Join(volume, "token")
	if err := errors.Join(os.Mkdir(filepath.Join(volume, "..data"), 0o700), os.WriteFile(file, []byte("a"), 0o600), os.Chmod(file, 0o644)); err != nil {
		t.Fatal(err)
	}
	if _, err := ReadSecret(file, 100); !errors.Is(err, ErrExposed) || !strings.Contains(err.Error(), "fsGroup") {
		t.Error(err)
	}
}
