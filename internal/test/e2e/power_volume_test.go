//go:build deep

package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// volume is an ext4 file system in an image file, mounted through a loop device. The image has only what the kernel has
// written to that device, so a copy of the image is what a disk would hold after a power cut.
type volume struct {
	t          *testing.T
	dir, image string
	mounted    bool
}

// newVolume creates dir, and mounts an empty volume there until the test ends.
func newVolume(t *testing.T, dir string) *volume {
	t.Helper()
	v := &volume{t: t, dir: dir, image: filepath.Join(t.TempDir(), "image")}
	testkit.NoError(t, os.Mkdir(dir, 0o700))
	testkit.NoError(t, os.WriteFile(v.image, nil, 0o600))
	testkit.NoError(t, os.Truncate(v.image, 8<<30)) // sparse; a node rejects work if little space is free
	t.Cleanup(v.unmount)
	v.run("mkfs.ext4", "-q", "-J", "size=16", "-N", "4096", "-E", fmt.Sprintf("root_owner=%d:%d", os.Getuid(), os.Getgid()), v.image)
	v.mount()
	return v
}

func (v *volume) run(command ...string) {
	v.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute) // the test's context ends before its cleanups
	defer cancel()
	if _, err := asRoot(ctx, "", command...); err != nil {
		v.t.Fatalf("this test mounts a file system image, for which it needs mkfs.ext4 (Debian's e2fsprogs), loop devices, "+
			"and root, or sudo that asks for no password: run the tests as root, or leave it out with -skip TestPowerCut\n%v", err)
	}
}

// mount has the journal commit only for a sync. Otherwise a commit every 5 s would hide a missing sync by chance.
func (v *volume) mount() {
	v.run("mount", "-o", "loop,commit=600,noinit_itable", v.image, v.dir)
	v.mounted = true
}

// unmount also frees the loop device.
func (v *volume) unmount() {
	if v.mounted {
		v.run("umount", v.dir)
		v.mounted = false
	}
}

// cut drops everything that has not reached the device. No process may be using the volume.
func (v *volume) cut() {
	written := func() time.Time { return testkit.Value(os.Stat(v.image))(v.t).ModTime() }
	testkit.Await(v.t, "a copy of the image during which the kernel writes nothing", func() bool {
		before := written()
		v.run("cp", "--sparse=always", "--preserve=ownership", v.image, v.image+".cut")
		return written().Equal(before)
	})
	v.unmount()
	testkit.NoError(v.t, os.Rename(v.image+".cut", v.image))
	v.mount()
}
