package main

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"

	"github.com/assent-tx/assent/internal/config"
	"github.com/assent-tx/assent/internal/node/backup"
	"github.com/assent-tx/assent/internal/text/input"
)

// This file connects assent restore with the settings of the node that it restores.

// applyConfig takes the directory and the node's name from --config, unless flags give them.
func (c *restoreCmd) applyConfig() error {
	if c.Config == "" {
		return nil
	}
	settings, err := config.ReadNodeSettings(c.Config)
	if err != nil {
		return &exitError{exitUsage, err}
	}
	c.Data, c.Node = cmp.Or(c.Data, settings.Data), cmp.Or(c.Node, settings.Node, config.DefaultNode)
	return nil
}

// nodeSettings returns the restored node's configuration file, or "" if none is known. The file that the backup names
// may be missing on this machine, or belong to another node.
func (c *restoreCmd) nodeSettings(head backup.Header) (string, config.NodeSettings) {
	file := cmp.Or(c.Config, input.Value(os.Getenv("ASSENT_CONFIG")), head.Config)
	settings, err := config.ReadNodeSettings(file)
	otherNode := settings.Node != "" && settings.Node != c.Node
	if err != nil || otherNode && c.Config == "" {
		return "", config.NodeSettings{}
	}
	return file, settings
}

// startAdvice explains how to start the restored node.
func (c *restoreCmd) startAdvice(head backup.Header) string {
	file, settings := c.nodeSettings(head)
	command := fmt.Sprintf("assent serve --data %s --node %s", shellWord(c.Data), c.Node)
	text := "Make sure that no node of the old cluster is running, then start this one.\n"
	if file == "" {
		text += "Add its usual --config or flags, except join: the backup does not restore its settings.\n"
	} else {
		text += "Add any other flags that it usually has, except --join.\n"
		command += " --config " + shellWord(file)
	}
	if settings.Join != "" {
		text += fmt.Sprintf("First remove the setting join from %s.\n", quoteIfNeeded(file))
	}
	if head.Authenticated && settings.Identities == "" {
		text += "The cluster required authentication, so the node starts only with --identities or --drop-authentication.\n"
		if file == "" {
			command += ` --config "${ASSENT_CONFIG:?set it to the configuration file of this node}"`
		} else {
			command += ` --identities "${ASSENT_IDENTITIES:?set it to the identities file}"`
		}
	}
	text += "\n  " + command + "\n"
	if settings.Data != "" && absolutePath(settings.Data) != absolutePath(c.Data) {
		text += fmt.Sprintf(
			"\nChange the setting data in %s to %s.\nOtherwise a start without --data uses %s, which does not hold the restored cluster.\n",
			quoteIfNeeded(file), quoteIfNeeded(absolutePath(c.Data)), quoteIfNeeded(settings.Data))
	}
	return text
}

// absolutePath returns a path unchanged if it is empty, or if the working directory is unknown.
func absolutePath(path string) string {
	absolute, err := filepath.Abs(path)
	if path == "" || err != nil {
		return path
	}
	return absolute
}
