//go:build deploy

package packages

import (
	"crypto/rand"
	"fmt"
	"regexp"
	"runtime"
	"strings"
	"testing"
	"time"
)

// boot starts the machines n1, n2, ... at 10.0.0.1, 10.0.0.2, ..., each with systemd as its init.
func boot(t *testing.T, format string, count int) (lab machine, machines []machine) {
	need(t, "systemd-nspawn", "systemd-container")
	need(t, "pgrep", "procps")
	dist, cgroup := twoVersions(t, format), "assent-test-"+rand.Text()
	t.Cleanup(func() {
		asRoot(t).await(`for tree in /sys/fs/cgroup/$1 /sys/fs/cgroup/*/$1; do [ ! -d "$tree" ] || find "$tree" -type d -delete; done`, cgroup)
	})
	lab = newLab(t)
	for i := 1; i <= count; i++ {
		pid := lab.run(read(t, "testdata/boot.sh"), newRoot(lab, fmt.Sprint("n", i), dist), cgroup)
		m := lab.within("nsenter", "--all", "--target", pid, "env", "-C", "/root")
		t.Cleanup(func() {
			if t.Failed() {
				journal, _ := m.try("journalctl --lines 30")
				t.Logf("n%d:\n%s", i, journal)
			}
		})
		m.run(fmt.Sprintf("ip address add 10.0.0.%d/24 dev host0; ip link set host0 up", i))
		m.await("systemctl is-active multi-user.target")
		machines = append(machines, m)
	}
	return lab, machines
}

func (m machine) await(script string, args ...string) {
	m.t.Helper()
	for end := time.Now().Add(patience / 2); time.Now().Before(end); time.Sleep(200 * time.Millisecond) {
		if _, err := m.try(script, args...); err == nil {
			return
		}
	}
	m.run(script, args...)
}

// installs checks what an installation prints, and whether it restarts the running node.
func (m machine) installs(script, says string, restarts bool) {
	m.t.Helper()
	const process = "systemctl is-active assent; systemctl show --property MainPID assent"
	m.await("assent service list")
	before := m.run(process)
	m.expect(script, says)
	m.await("assent service list")
	if restarted := m.run(process) != before; restarted != restarts {
		m.t.Fatalf("%s\nrestarted the node: %v", script, restarted)
	}
}

// manual holds the shell blocks of the deploy, backup and upgrade guides by heading and number, as in "Upgrade 2".
type manual struct {
	t      *testing.T
	blocks map[string]string
	used   map[string]bool
}

func readManual(t *testing.T) manual {
	d := manual{t, map[string]string{}, map[string]bool{}}
	for _, guide := range []string{"deploy.md", "backup.md", "upgrade.md"} {
		for section := range strings.SplitSeq(read(t, "../../docs/guides/"+guide), "\n## ") {
			heading, _, _ := strings.Cut(section, "\n")
			for i, m := range regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(section, -1) {
				name := fmt.Sprint(heading, " ", i+1)
				if d.blocks[name] != "" {
					t.Fatalf("the guides have two blocks named %q", name)
				}
				d.blocks[name] = strings.ReplaceAll(m[1], "amd64", runtime.GOARCH)
			}
		}
	}
	return d
}

func (d manual) block(name string) string {
	d.t.Helper()
	if d.blocks[name] == "" {
		d.t.Fatalf("the guides have no block %q", name)
	}
	d.used[name] = true
	return d.blocks[name]
}

// startAlone starts n1, and returns the command that logs in as its admin.
func (d manual) startAlone(n1 machine) []string {
	login := append([]string{"env"}, regexp.MustCompile(`ASSENT_\w+=\S+`).FindAllString(n1.run(d.block("One machine 1")), -1)...)
	n1.within(login...).expect(d.block("One machine 2"), "full")
	return login
}

const (
	threeVoters = `assent cluster status | grep -E '^0 +n. +[0-9]+ +n., ?n., ?n. '`
	backups     = "ls /var/backups/assent"
)

// startBank starts a service that requires TLS and signed calls.
func startBank(n1 machine) {
	n1.run(`umask 077
		assent service key bank --signing-keys /etc/assent/signing.keys >bank.key
		assent secure cert secure --service bank=10.0.0.1
		assent ledger --name bank --listen 10.0.0.1:7081 --coordinator "$ASSENT_ENDPOINTS" --service-key-file bank.key \
			--tls-cert secure/services/bank.pem --tls-key secure/services/bank.key >bank.log 2>&1 &`)
	n1.await("cat bank.log; assent service get bank")
}

// pay commits a transaction and returns the command that looks it up.
func (m machine) pay() string {
	m.t.Helper()
	out := m.run(`assent txn submit --retry-for 1m --op "$1"`, fmt.Sprintf(`bank={"transfer":%q,"account":1,"amount":-1}`, rand.Text()))
	return "assent txn get --retry-for 1m " + regexp.MustCompile(`[0-9a-f-]{36}`).FindString(out)
}

func TestGuideCommandsRunUnderSystemd(t *testing.T) {
	need(t, "curl", "curl")
	d := readManual(t)
	lab, nodes := boot(t, "deb", 3)
	for _, n := range nodes {
		n.run(d.block("Get it 1"))
	}
	login := d.startAlone(nodes[0])
	for i, n := range nodes {
		nodes[i] = n.within(login...).within(fmt.Sprintf("ASSENT_ENDPOINTS=https://10.0.0.%d:7070", i+1), "ASSENT_ENDPOINTS_CA=/etc/assent/ca.pem")
	}
	n1, n2 := nodes[0], nodes[1]
	startBank(n1)
	first := n1.pay()
	checkService(n1)
	n1.run(d.block("Backups 1"))
	checkUpgradeAlone(n1, d)
	checkVolumeSnapshot(n1, d)

	n1.run(d.block("Three machines 1"))
	for i, name := range []string{"n2", "n3"} {
		lab.run("cp -rp /run/n1/root/secure/$1 /run/$1/root/", name)
		nodes[i+1].run(strings.ReplaceAll(d.block("Three machines 2"), "n2", name))
	}
	n1.await(threeVoters)
	n1.run(d.block("Tokens and renewals 1")) // the restarts below show that the node can read it all
	for i, name := range []string{"n2", "n3"} {
		lab.run("cp /run/n1/etc/assent/identities.yaml /run/n1/root/shop.token /run/$1/root/; chmod 600 /run/$1/root/shop.token", name)
		nodes[i+1].run(d.block("Tokens and renewals 2"))
		nodes[i+1].run(`assent txn submit --token-file shop.token --op "$1"`, fmt.Sprintf(`bank={"transfer":%q,"account":1,"amount":-1}`, name))
	}
	n1.run(`assent status >found || true; ! grep unusable found`)
	for _, change := range []string{"Upgrade 1", "Roll back 1"} {
		for _, n := range nodes {
			n.installs(d.block(change), "part of a cluster", false)
		}
		for _, n := range nodes {
			n.run(d.block("Upgrade 2"))
			n.pay()
		}
	}

	n1.expect(d.block("Remove 1"), "Kept /var/lib/assent")
	n1.run("! pgrep --uid assent")
	withoutN1 := n2.pay()
	const enable = "systemctl enable --now assent assent-backup.timer"
	n1.expect(d.block("Get it 1"), enable)
	n1.run(enable)
	n1.expect(withoutN1, "committed")

	lab.run("cp /run/n2/var/backups/assent/$1 /run/n1/root/assent.backup", backupByTimer(n2))
	for _, n := range nodes {
		n.run(d.block("Restore 1"))
	}
	n1.run(`echo 'join: "10.0.0.2:7072"' >>/etc/assent/assent.yaml`) // as if it had once been replaced
	n1.run(d.block("Restore 2"))
	for _, n := range nodes[1:] {
		n.run("systemctl start assent")
	}
	n2.await(threeVoters)
	n2.expect("assent cluster status", "incarnation 3")
	n2.expect(d.block("Restore 3"), "is released")
	n2.expect("echo yes | "+d.block("Restore 4"), "the loss is accepted")
	n2.expect(first, "committed")
	n2.expect(withoutN1, "committed")
	n2.pay()

	for name := range d.blocks {
		if !d.used[name] {
			t.Errorf("the block %q of the guides was not run", name)
		}
	}
}

func checkService(m machine) {
	// In a container, systemd leaves out restrictions that it cannot set up.
	m.run(`set -x; cd /proc/$(pgrep --uid assent)
		grep -E '^CapBnd:\s0+$' status; grep -E '^NoNewPrivs:\s1' status; grep -E '^\S+ / \S+ ro,' mounts
		test "$(grep Seccomp_filters status)" != "$(grep Seccomp_filters /proc/1/status)"
		test "$(readlink ns/user)" != "$(readlink /proc/1/ns/user)"`)

	for _, signal := range []string{"KILL", "SEGV"} { // Go handles the second like a panic
		m.run("kill -$1 $(systemctl show --property MainPID --value assent)", signal)
		m.pay()
	}
	m.expect("journalctl --unit assent", "code=killed, status=6/ABRT") // with a core, it is code=dumped

	m.run("echo 'no-such-setting: 1' >>/etc/assent/assent.yaml; systemctl restart assent || true")
	m.await("systemctl is-failed assent; journalctl --unit assent | grep no-such-setting")
	m.run("sed -i 's|^no-such.*|audit-log: /var/log/assent/audit.log|' /etc/assent/assent.yaml; systemctl start assent")
	m.await("assent service list; grep admin /var/log/assent/audit.log")
}

func checkUpgradeAlone(m machine, d manual) {
	before := m.run(backups)
	m.installs(d.block("Upgrade 1")+"rm before-*", "Restarting", true)
	if m.run(backups) == before {
		m.t.Error("the upgrade took no backup")
	}
	m.installs(d.block("Roll back 1"), "Restarting", true)
	m.installs("mv /etc/assent/backup.token .\n"+d.block("Get it 1")+"mv backup.token /etc/assent", "the backup failed", false)
}

// checkVolumeSnapshot makes a staging copy from a snapshot of a single node, and takes the node back to that snapshot.
func checkVolumeSnapshot(m machine, d manual) {
	paid := m.pay()
	m.run(d.block("Restore 1") + "mkdir -p /mnt; mv /var/lib/assent.[0-9]* /mnt/snapshot")
	m.run(d.block("Volume snapshots 1"))
	m.run(d.block("Volume snapshots 3") + "test -s staging/identity.json")
	_, rest, _ := strings.Cut(d.block("Restore 2"), "\n")
	m.run(d.block("Volume snapshots 2") + rest)
	m.await("assent cluster status | grep 'incarnation 2'")
	m.expect(d.block("Restore 3"), "is released")
	m.expect(paid, "committed")
	m.pay()
}

// backupByTimer waits until the timer has replaced a backup with a newer one, and returns its name.
func backupByTimer(m machine) string {
	old := m.run("echo KEEP=1 >>/etc/assent/backup.env; systemctl start assent-backup; " + backups)
	m.run(`cd /etc/systemd/system; mkdir assent-backup.timer.d
		printf '[Timer]\nOnCalendar=\nOnActiveSec=1\nRandomizedDelaySec=0\nAccuracySec=1\n' >assent-backup.timer.d/soon.conf
		systemctl stop assent-backup.timer; systemctl daemon-reload; systemctl start assent-backup.timer`)
	m.await(`test ! -e "/var/backups/assent/$1"`, old)
	return m.run(backups)
}

func TestRPMInstallsAndKeepsDataOnRemoval(t *testing.T) {
	need(t, "rpm", "rpm")
	_, nodes := boot(t, "rpm", 1)
	m := nodes[0]
	const install = "rpm -U --nodeps --force " // the host's rpm database has no provider of sh or useradd
	m.run("rm -f /usr/bin/deb-systemd-invoke")
	m.expect(install+"assent_1.2.3_*", "assent secure init")
	m = m.within(readManual(t).startAlone(m)...)
	m.installs(install+"assent_1.2.4_*", "Restarting", true)
	m.expect("systemctl is-enabled assent; rpm --verify --nodeps assent; rpm -q assent", "assent-1.2.4-1")

	for _, peer := range []string{
		"Environment=ASSENT_PEER=10.0.0.1:7072",
		"ExecStart=\nExecStart=/usr/bin/assent serve --secure --config /etc/assent/assent.yaml --peer 10.0.0.1:7072",
	} {
		m.run(`printf '[Service]\n%s\n' "$1" | install -D -m 644 /dev/stdin /etc/systemd/system/assent.service.d/override.conf
			systemctl daemon-reload; systemctl restart assent`, peer)
		m.installs(install+"assent_1.2.3_*", "part of a cluster", false)
	}

	m.expect("rpm -e assent", "Kept /var/lib/assent")
	m.run("test ! -e /usr/bin/assent; test -s /var/lib/assent/identity.json; test -s /etc/assent/signing.keys; ! pgrep --uid assent")

	for i, v := range ascending[1:] {
		m.expect(fmt.Sprintf(`rpm --eval '%%{lua:print(rpm.vercmp(%q, %q))}'`, ascending[i][1], v[1]), "-1")
	}
}
