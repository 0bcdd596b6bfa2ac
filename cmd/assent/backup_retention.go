package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/node/backup"
)

// backupTimeLayout is the layout of the timestamp that prefixes file names in --dir, so that they sort by age.
const backupTimeLayout = "20060102T150405.000Z"

func backupName(h backup.Header) string {
	return h.TakenAt.UTC().Format(backupTimeLayout) + backupSuffix(h)
}

func backupSuffix(h backup.Header) string { return fmt.Sprintf("-%.8s.backup", h.Cluster) }

// pruneBackups removes old backups. It keeps the one just written, regardless of its timestamp, and the
// newest keep-1 others. A keep of 0 means keep all.
//
// Backups of other clusters are never removed. A node that lost its data and bootstrapped a new cluster
// must not evict the backups that could restore the old one.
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
		if _, err := time.Parse(backupTimeLayout, stamp); err == nil && ours && e.Name() != backupName(written) {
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
