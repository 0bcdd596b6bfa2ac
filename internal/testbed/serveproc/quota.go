package serveproc

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

const (
	cgroupMount = "/sys/fs/cgroup"
	// quotaPeriodUs is the kernel's default, which container runtimes also use.
	quotaPeriodUs = 100_000
	// MinCores is the smallest quota that the kernel accepts.
	MinCores = 0.01
)

// LimitCPU gives each node a quota of the given number of cores, in a new cgroup. Call it once, before Start.
// Close removes the cgroups, also after an error. No existing cgroup is changed.
func (c *Cluster) LimitCPU(cores float64) error {
	membership, err := os.ReadFile("/proc/self/cgroup")
	if err == nil {
		err = c.limitCPU(cgroupMount, string(membership), cores)
	}
	if err != nil {
		return fmt.Errorf("cannot limit the nodes' CPU time: %w; this needs Linux and permission to create cgroups: "+
			"run the command under `sudo systemd-run --scope -p CPUWeight=100`", err)
	}
	return nil
}

func (c *Cluster) limitCPU(mount, membership string, cores float64) error {
	parent, quotaFile, err := cgroupParent(mount, membership)
	if err != nil {
		return err
	}
	for _, n := range c.Nodes {
		dir, err := os.MkdirTemp(parent, "assent-node-")
		if err != nil {
			return err
		}
		c.cgroups = append(c.cgroups, dir)
		quotaUs := strconv.FormatFloat(cores*quotaPeriodUs, 'f', 0, 64)
		if err := os.WriteFile(filepath.Join(dir, quotaFile), []byte(quotaUs), 0o600); err != nil {
			return err
		}
		// The process joins before it becomes the node, so that the Go runtime starts with the quota, as in a container.
		n.wrapper = append([]string{"sh", "-c", `echo $$ >"$0" && exec "$@"`, filepath.Join(dir, "cgroup.procs")}, n.wrapper...)
	}
	return nil
}

// cgroupParent returns the directory for new cgroups, and the name of their quota file. membership has the format of
// /proc/self/cgroup; see cgroups(7).
func cgroupParent(mount, membership string) (dir, quotaFile string, err error) {
	for line := range strings.Lines(membership) {
		_, rest, _ := strings.Cut(strings.TrimSpace(line), ":")
		controllers, path, _ := strings.Cut(rest, ":")
		if slices.Contains(strings.Split(controllers, ","), "cpu") {
			return filepath.Join(mount, "cpu", path), "cpu.cfs_quota_us", nil
		}
		if controllers == "" {
			// In version 2, only the root may have both processes and children with limits. Elsewhere, the new
			// cgroups must be siblings of this process's.
			dir = filepath.Join(mount, filepath.Dir(path))
		}
	}
	if dir == "" {
		return "", "", errors.New("no cgroup has the cpu controller")
	}
	enabled, err := os.ReadFile(filepath.Join(dir, "cgroup.subtree_control"))
	if err == nil && !slices.Contains(strings.Fields(string(enabled)), "cpu") {
		err = fmt.Errorf("%s does not enable the cpu controller for its children", dir)
	}
	return dir, "cpu.max", err
}
