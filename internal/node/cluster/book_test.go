package cluster

import (
	"errors"
	"path/filepath"
	"slices"
	"testing"

	"github.com/assent-tx/assent/internal/core/txn"
)

// An older node does not advertise its address, and may connect from a new host.
func TestOlderNodeIsFoundAtItsNewHost(t *testing.T) {
	c := New(Config{})
	defer c.Close()
	c.addresses.put([]*txn.Member{{ID: "n2@2", Name: "n2", Peer: "10.0.0.2:7072"}})
	for _, host := range []string{"", "10.0.0.2"} {
		if c.addresses.addSourceHost("n2@2", host); !slices.Equal(c.Addresses("n2@2"), []string{"10.0.0.2:7072"}) {
			t.Error(host, c.Addresses("n2@2"))
		}
	}
	if c.addresses.addSourceHost("n2@2", "10.0.0.5"); !slices.Equal(c.Addresses("n2@2"), []string{"10.0.0.5:7072", "10.0.0.2:7072"}) {
		t.Error(c.Addresses("n2@2"))
	}
}

func TestAddressBookIsReadableWhileItIsSaved(t *testing.T) {
	var written []string
	var diskErr error
	b := &addressBook{dir: "data"}
	b.replaceFile = func(path string, _ []byte) error {
		name := filepath.Base(path)
		if !b.mu.TryLock() {
			t.Fatal("readers wait for the disk")
		}
		b.mu.Unlock()
		written = append(written, name)
		return diskErr
	}
	for _, step := range []struct {
		name string
		err  error
		want []string
	}{
		{"a failed save", errors.New("the disk is full"), []string{MembersFile}},
		{"the retry", nil, []string{MembersFile, membersCopy}},
		{"no change", nil, nil},
	} {
		written, diskErr = nil, step.err
		err := b.update([]*txn.Member{{ID: "n2@2"}}, true)
		if !errors.Is(err, step.err) || !slices.Equal(written, step.want) || b.get("n2@2") == nil {
			t.Errorf("%s: wrote %v, want %v; error %v, members %v", step.name, written, step.want, err, b.all())
		}
	}
}
