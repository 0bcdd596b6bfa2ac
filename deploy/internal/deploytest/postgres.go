//go:build linux

package deploytest

import (
	"os"
	"os/user"
	"path/filepath"
	"strconv"
)

// Password is that of the role app of StartPostgres.
const Password = "a secret"

// StartPostgres runs a server with default settings on the host, and returns the CA of its certificate. Its role app may
// create databases, and must use TLS. setup is run in the database postgres.
func (h *Host) StartPostgres(setup string) (ca []byte) {
	n := h.network
	n.t.Helper()
	check := func(err error) {
		n.t.Helper()
		if err != nil {
			n.t.Fatal("start PostgreSQL:", err)
		}
	}
	installed, _ := filepath.Glob("/usr/lib/postgresql/*/bin") // the pattern is valid
	if len(installed) == 0 {
		n.t.Fatal("this test needs PostgreSQL: install the package postgresql")
	}
	owner, err := user.Lookup("postgres")
	check(err)
	uid, err := strconv.Atoi(owner.Uid)
	check(err)
	dir := n.t.TempDir()
	check(os.Chown(dir, uid, uid))
	container := func(script string) Container {
		return Container{
			Command: []string{"sh", "-ec", script}, Dir: "/home", UID: uid, GID: uid,
			Env: []string{
				"PATH=/opt:" + installed[0] + ":/usr/bin:/bin", "PGDATA=/home/data", "ADDRESS=" + h.Address,
				"SETUP=CREATE ROLE app LOGIN CREATEDB PASSWORD '" + Password + "'\n" + setup,
			},
			Mounts: append(System(), Mount{Source: n.Binary, Target: "/opt/assent"}, Mount{Source: dir, Target: "/home"}),
		}
	}
	_, err = h.Run(container(`assent secure init tls --nodes "db=$ADDRESS"
		initdb --no-sync --auth trust
		echo 'hostssl all app all scram-sha-256' >"$PGDATA/pg_hba.conf"
		echo "$SETUP" | postgres --single -c exit_on_error=on postgres`))
	check(err)
	h.Start(container(`exec postgres -h '*' -k '' -c ssl=on -c ssl_cert_file=/home/tls/db/api.pem -c ssl_key_file=/home/tls/db/api.key`))
	n.Await("PostgreSQL", func() error {
		_, err := h.Run(container(`pg_isready --host "$ADDRESS"`))
		return err
	})
	ca, err = os.ReadFile(filepath.Join(dir, "tls/ca.pem"))
	check(err)
	return ca
}
