package main

import (
	"strings"
	"testing"
)

func TestHelpGroupsCommandsOnOneScreen(t *testing.T) {
	const rows, columns = 40, 80
	_, out, _ := assent(t, "", "--help")
	lines := strings.Split(out, "\n")
	if len(lines) > rows || !strings.Contains(out, "Investigate:\n  status ") {
		t.Errorf("want groups in at most %d lines:\n%s", rows, out)
	}
	for _, line := range lines {
		if len(line) > columns || line == ":" {
			t.Errorf("a line is too long, or a command has no task: %q", line)
		}
	}
	if _, out, _ := assent(t, "", "txn", "--help"); !strings.Contains(out, "txn submit") {
		t.Errorf("the help of txn lacks its subcommands:\n%s", out)
	}
}
