//go:build !linux

package localserver

import (
	"fmt"
	"net/netip"
	"os/exec"
	"strconv"
	"strings"
)

// hasForeignListener asks lsof, which shows only root the processes of other users.
func hasForeignListener(at netip.AddrPort, pid int) bool {
	listeners, _ := exec.Command("lsof", "-t", "-n", fmt.Sprintf("-iTCP:%d", at.Port()), "-sTCP:LISTEN").Output() // fails if there is none
	foreign := false
	for field := range strings.FieldsSeq(string(listeners)) {
		listener, _ := strconv.Atoi(field)
		if descendsFrom(listener, pid) {
			return false
		}
		foreign = true
	}
	return foreign
}

// parentOf returns 0 if the process has exited.
func parentOf(pid int) int {
	out, _ := exec.Command("ps", "-o", "ppid=", "-p", strconv.Itoa(pid)).Output()
	parent, _ := strconv.Atoi(strings.TrimSpace(string(out)))
	return parent
}
