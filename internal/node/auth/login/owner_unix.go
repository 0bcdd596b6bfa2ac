//go:build unix

package login

import (
	"os"
	"syscall"
)

// KeepOwner gives f the user and group of the file that it replaces.
func KeepOwner(f *os.File, old os.FileInfo) error {
	stat := old.Sys().(*syscall.Stat_t)
	return f.Chown(int(stat.Uid), int(stat.Gid))
}
