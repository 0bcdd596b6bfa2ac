package main

import (
	"fmt"
	"slices"
)

// logWritingCommands lists the commands that write a node's replicated log, directly or through nodes that they start.
var logWritingCommands = []string{"serve", "restore", "demo", "bench"}

// checkPlatform returns an error if the command cannot guarantee durability on the operating system.
func checkPlatform(system, command string) error {
	if system == "windows" && slices.Contains(logWritingCommands, command) {
		return fmt.Errorf("%s does not run on Windows, where a node cannot guarantee that its log survives a power failure: "+
			"run it on Linux, in WSL 2 or in a container, and connect to the nodes from here with --url", command)
	}
	return nil
}
