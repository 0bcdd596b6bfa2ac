package cluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// DivergedMembers reads the notes in a stopped node's data directory, and returns the ids of the members that are noted
// as diverged. The list may include the stopped node itself.
func DivergedMembers(dir string) ([]string, error) {
	var kept notes
	file := filepath.Join(dir, notesFile)
	content, err := os.ReadFile(file)
	if err == nil {
		err = decode(content, &kept)
	}
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("read %s: %w", file, err)
	}
	return kept.Diverged, nil
}
