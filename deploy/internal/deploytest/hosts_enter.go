//go:build linux

package deploytest

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
)

// enterEnv is the environment variable that passes a JSON-encoded entry to a copy of the test binary,
// which then turns itself into the container. This is necessary because Go cannot run code between fork
// and exec.
const enterEnv = "DEPLOYTEST_ENTER"

type entry struct {
	Container
	Host, Address, Scratch string
}

func init() {
	if spec := os.Getenv(enterEnv); spec != "" {
		panic(enter(spec))
	}
}

// enter sets up the container and executes its command. It returns only on failure.
func enter(spec string) error {
	var e entry
	if err := json.Unmarshal([]byte(spec), &e); err != nil {
		return err
	}
	syscall.Umask(0o022)
	if err := e.mountAll(); err != nil {
		return err
	}
	err := errors.Join(syscall.Sethostname([]byte(e.Host)), syscall.Chroot(e.Root), os.Chdir(cmp.Or(e.Dir, "/")),
		syscall.Setgroups(e.Groups), syscall.Setgid(e.GID), syscall.Setuid(e.UID))
	if err != nil {
		return err
	}
	program, err := exec.LookPath(e.Command[0])
	if err != nil {
		return err
	}
	return syscall.Exec(program, e.Command, append(e.Env, "HOSTNAME="+e.Host))
}

func (e *entry) mountAll() error {
	proc := filepath.Join(e.Root, "proc")
	if err := os.MkdirAll(proc, 0o755); err != nil {
		return err
	}
	mounts := []Mount{{Source: e.Root, Target: "/"}, {Target: "/dev/shm"}}
	for _, device := range []string{"/dev/null", "/dev/zero", "/dev/urandom"} {
		mounts = append(mounts, Mount{Source: device, Target: device})
	}
	mounts = append(mounts, e.Mounts...)
	for name, text := range map[string]string{
		"resolv.conf": "nameserver " + Gateway + "\n",
		"hosts":       "127.0.0.1 localhost\n" + e.Address + " " + e.Host + "\n",
	} {
		file := filepath.Join(e.Scratch, name)
		if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
			return err
		}
		mounts = append(mounts, Mount{file, "/etc/" + name, true})
	}
	for _, m := range mounts {
		if err := m.mountUnder(e.Root); err != nil {
			return fmt.Errorf("mount %s: %w", m.Target, err)
		}
	}
	if err := syscall.Mount("proc", proc, "proc", syscall.MS_NOSUID|syscall.MS_NODEV|syscall.MS_NOEXEC, ""); err != nil || !e.ReadOnly {
		return err
	}
	return makeReadOnly(e.Root)
}

func (m Mount) mountUnder(root string) error {
	target := filepath.Join(root, m.Target)
	if m.Source == "" {
		return errors.Join(os.MkdirAll(target, 0o755), syscall.Mount("tmpfs", target, "tmpfs", 0, ""))
	}
	source, err := os.Stat(m.Source)
	if err != nil {
		return err
	}
	if source.IsDir() {
		err = os.MkdirAll(target, 0o755)
	} else if _, missing := os.Stat(target); missing != nil {
		err = errors.Join(os.MkdirAll(filepath.Dir(target), 0o755), os.WriteFile(target, nil, 0o644))
	}
	if err != nil {
		return err
	}
	if err := syscall.Mount(m.Source, target, "", syscall.MS_BIND|syscall.MS_REC, ""); err != nil || !m.ReadOnly {
		return err
	}
	return makeReadOnly(target)
}

// makeReadOnly remounts target read-only. It also sets nosuid and nodev, because a user namespace may not
// clear them on a mount that has them.
func makeReadOnly(target string) error {
	return syscall.Mount("", target, "", syscall.MS_REMOUNT|syscall.MS_BIND|syscall.MS_RDONLY|syscall.MS_NOSUID|syscall.MS_NODEV, "")
}
