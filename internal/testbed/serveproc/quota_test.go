//go:build deep

package serveproc

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"testing/fstest"
)

// fakeCgroups returns a plain directory with the layouts of both versions, so that the tests need no privileges.
func fakeCgroups(t *testing.T) string {
	t.Helper()
	mount := t.TempDir()
	if err := os.CopyFS(mount, fstest.MapFS{
		"cpu/job/cgroup.procs":          {},
		"cgroup.subtree_control":        {Data: []byte("cpu memory\n")},
		"system/cgroup.subtree_control": {Data: []byte("memory cpu\n")},
		"user/cgroup.subtree_control":   {Data: []byte("cpuset memory\n")},
	}); err != nil {
		t.Fatal(err)
	}
	return mount
}

func TestEachNodeJoinsItsOwnCgroup(t *testing.T) {
	for _, tc := range []struct{ name, membership, parent, quotaFile string }{
		{"v1", "0::/\n3:cpuset:/other\n2:cpu,cpuacct:/job\n", "cpu/job", "cpu.cfs_quota_us"},
		{"v2 root", "0::/\n", "", "cpu.max"},
		{"v2", "0::/system/job\n", "system", "cpu.max"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			mount := fakeCgroups(t)
			c, err := NewPlainCluster("true", t.TempDir(), 2)
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			if err := c.limitCPU(mount, tc.membership, 0.2); err != nil {
				t.Fatal(err)
			}
			for _, n := range c.Nodes {
				if err := n.Launch(); err != nil || n.ExitCode() != 0 {
					t.Fatalf("%s failed: %v\n%s", n.Name, err, n.LogText())
				}
			}
			for i, n := range c.Nodes {
				for file, want := range map[string]string{tc.quotaFile: "20000", "cgroup.procs": strconv.Itoa(n.Pid()) + "\n"} {
					got, err := os.ReadFile(filepath.Join(mount, tc.parent, filepath.Base(c.cgroups[i]), file))
					if string(got) != want {
						t.Errorf("%s of %s = %q, %v, want %q", file, n.Name, got, err, want)
					}
				}
			}
		})
	}
}

func TestQuotaNeedsCPUController(t *testing.T) {
	for _, membership := range []string{"0::/user/job\n", "3:cpuset:/\n"} {
		if _, _, err := cgroupParent(fakeCgroups(t), membership); err == nil || !strings.Contains(err.Error(), "cpu controller") {
			t.Errorf("%q: error = %v, want one about the cpu controller", membership, err)
		}
	}
}
