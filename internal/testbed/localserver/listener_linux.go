package localserver

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

func hasForeignListener(at netip.AddrPort, pid int) bool {
	unclaimed := listeningSockets(at)
	for _, member := range family(pid) {
		if len(unclaimed) == 0 {
			break
		}
		files, err := openFiles(member)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return false
		}
		unclaimed = slices.DeleteFunc(unclaimed, func(socket string) bool { return strings.Contains(files, socket) })
	}
	return len(unclaimed) > 0
}

// listeningSockets returns the sockets that accept connections to an address, as the links in /proc/PID/fd name them.
func listeningSockets(at netip.AddrPort) (sockets []string) {
	const localColumn, stateColumn, inodeColumn, listening = 1, 3, 9, "0A"
	var locals []string
	for _, ip := range []netip.Addr{at.Addr(), netip.AddrFrom16(at.Addr().As16()), netip.IPv4Unspecified(), netip.IPv6Unspecified()} {
		var local []byte
		for word := range slices.Chunk(ip.AsSlice(), 4) {
			local = fmt.Appendf(local, "%08X", binary.NativeEndian.Uint32(word))
		}
		locals = append(locals, fmt.Sprintf("%s:%04X", local, at.Port()))
	}
	for _, path := range []string{"/proc/net/tcp", "/proc/net/tcp6"} {
		table, _ := os.ReadFile(path) // the second is missing without IPv6
		for line := range strings.Lines(string(table)) {
			row := strings.Fields(line)
			if len(row) > inodeColumn && row[stateColumn] == listening && slices.Contains(locals, row[localColumn]) {
				sockets = append(sockets, "socket:["+row[inodeColumn]+"]")
			}
		}
	}
	return sockets
}

// family returns pid, followed by its descendants.
func family(pid int) []int {
	members := []int{pid}
	entries, _ := os.ReadDir("/proc") // without it, no socket is known either
	for _, entry := range entries {
		if other, err := strconv.Atoi(entry.Name()); err == nil && other != pid && descendsFrom(other, pid) {
			members = append(members, other)
		}
	}
	return members
}

// parentOf returns 0 if the process has exited.
func parentOf(pid int) (parent int) {
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	var state string
	afterName := stat[bytes.LastIndexByte(stat, ')')+1:]
	_, _ = fmt.Sscan(string(afterName), &state, &parent)
	return parent
}

// openFiles returns a text that names each open file of a process.
func openFiles(pid int) (string, error) {
	dir := fmt.Sprintf("/proc/%d/fd/", pid)
	entries, err := os.ReadDir(dir)
	var files []string
	for _, entry := range entries {
		target, err := os.Readlink(dir + entry.Name()) // also fails if the file has just been closed
		if errors.Is(err, fs.ErrPermission) {
			return openFilesAsOwner(dir)
		}
		files = append(files, target)
	}
	return strings.Join(files, "\n"), err
}

// openFilesAsOwner serves root in a container, which usually may not read the links of a server that runs as another user.
func openFilesAsOwner(dir string) (string, error) {
	var stat syscall.Stat_t
	if err := syscall.Stat(dir, &stat); err != nil {
		return "", err
	}
	ls := exec.Command("ls", "-l", dir)
	ls.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: stat.Uid, Gid: stat.Gid}}
	listing, err := ls.Output()
	return string(listing), err
}
