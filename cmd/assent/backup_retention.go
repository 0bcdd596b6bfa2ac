package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/backup"
)

// backupTime begins the name of a backup in --dir, so that names sort by age.
const backupTime = "20060102T150405.000Z"

func backupName(h backup.Header) string {
	return h.TakenAt.UTC().Format(backupTime) + backupSuffix(h)
}

func backupSuffix(h backup.Header) string { return fmt.Sprintf("-%.8s.backup", h.Cluster) }

// pruneBackups keeps the backup just written, whatever the clock said, and the newest keep-1 others.
// It spares other clusters: a node that lost its data and began anew must not push out what can save it.
func pruneBackups(dir string, written backup.Header, keep int) error {
	if keep == 0 {
		return nil
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	var others []string
	for _, e := range entries {
		stamp, ours := strings.CutSuffix(e.Name(), backupSuffix(written))
		if _, err := time.Parse(backupTime, stamp); err == nil && ours && e.Name() != backupName(written) {
			others = append(others, e.Name())
		}
	}
	for _, name := range others[:max(0, len(others)-(keep-1))] {
		if err := os.Remove(filepath.Join(dir, name)); err != nil {
			return err
		}
	}
	return nil
}
