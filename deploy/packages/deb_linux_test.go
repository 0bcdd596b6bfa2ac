//go:build deep

package packages

import (
	"runtime"
	"testing"

	"github.com/assent-tx/assent/deploy/internal/deploytest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// twoVersions returns a directory with the packages 1.2.3 and 1.2.4.
func twoVersions(t *testing.T, format string) string {
	t.Helper()
	dist := t.TempDir()
	s := Spec{Root: deploytest.Root(t), Binary: deploytest.Binary(t), Arch: runtime.GOARCH, Date: date, Notices: []byte("notices")}
	for _, s.Version = range []string{"v1.2.3", "v1.2.4"} {
		_, err := s.write(dist, format)
		testkit.NoError(t, err)
	}
	return dist
}

func TestDebInstallsRunsAndIsPurged(t *testing.T) {
	need(t, "dpkg", "dpkg")
	need(t, "systemd-analyze", "systemd")
	dist := twoVersions(t, "deb")
	lab := newLab(t)
	m := lab.within("chroot", newRoot(lab, "n1", dist), "env", "-C", "/root")
	m.run("mount -t proc proc /proc")

	m.expect("dpkg -i assent_1.2.3_*", "assent secure init")
	m.expect("stat -c %U:%a /var/lib/assent /var/backups/assent", "assent:700\nassent:700")
	m.expect("cat /usr/share/doc/assent/THIRD_PARTY_LICENSES", "notices")
	if out := m.run("systemd-analyze verify assent.service assent-backup.service assent-backup.timer"); out != "" {
		t.Errorf("systemd complains:\n%s", out)
	}
	for _, unit := range []string{"assent.service", "assent-backup.service"} {
		t.Log(m.run(`systemd-analyze security --offline=true --threshold=15 "$1" >score || { cat score; false; }; tail -n 1 score`, unit))
	}
	m.run("chroot --userspec assent:assent / assent demo --transfers 100 --kills 1 --every 1ms --dir /var/lib/assent/demo")

	m.run(`assent secure init secure; cp secure/node-1/* /etc/assent; touch /var/backups/assent/old.backup
		find /etc/assent /var/lib/assent /var/backups/assent -type f ! -name backup.env -exec sha256sum {} + >sums
		echo KEEP=7 >>/etc/assent/backup.env; systemctl enable assent`)
	m.expect("dpkg -i assent_1.2.4_*; dpkg --status assent", "Version: 1.2.4")
	m.run("systemctl is-enabled assent")

	m.expect("dpkg --remove assent", "Kept /var/lib/assent")
	m.run("test ! -e /usr/bin/assent; test ! -L /etc/systemd/system/multi-user.target.wants/assent.service; grep KEEP=7 /etc/assent/backup.env")
	m.expect("dpkg --purge assent", "Kept /var/lib/assent")
	m.run("test ! -e /etc/assent/backup.env; sha256sum --check --quiet sums; id assent")

	for i, v := range ascending[1:] {
		m.run(`dpkg --compare-versions "$1" lt "$2"`, ascending[i][1], v[1])
	}
}
