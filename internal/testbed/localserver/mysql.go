package localserver

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
)

// NewMySQL configures a MariaDB or MySQL server, whichever is installed, without a binary log. The account root
// has no password, and can also connect to the Unix socket Path("socket"). Options.Location is the prefix of an
// installation, which has bin/mariadbd or bin/mysqld.
func NewMySQL(ctx context.Context, o Options) (*Server, error) {
	candidates := []string{"mariadbd", "/usr/sbin/mariadbd", "mysqld", "/usr/sbin/mysqld"}
	if o.Location != "" {
		candidates = []string{filepath.Join(o.Location, "bin", "mariadbd"), filepath.Join(o.Location, "bin", "mysqld")}
	}
	program, err := findProgram(candidates...)
	if err != nil {
		return nil, err
	}
	version, err := exec.CommandContext(ctx, program, "--version").Output()
	if err != nil {
		return nil, fmt.Errorf("%s --version: %w", program, err)
	}

	// The flags that initialization and server have in common keep the files small.
	name, common := "MySQL", []string{"--innodb-redo-log-capacity=16M", "--performance-schema=OFF"}
	initProgram, initFlags := program, []string{"--initialize-insecure"}
	serverFlags := []string{"--mysqlx=OFF"} // the X plugin would listen on all addresses
	if bytes.Contains(version, []byte("MariaDB")) {
		name, common, serverFlags = "MariaDB", []string{"--innodb-log-file-size=8M", "--feedback=OFF"}, nil
		const script = "mariadb-install-db"
		if initProgram, err = findProgram(filepath.Join(filepath.Dir(program), "..", "bin", script), script); err != nil {
			return nil, err
		}
		initFlags = []string{"--auth-root-authentication-method=normal", "--skip-test-db", "--skip-name-resolve"}
	}
	s, err := newServer(name, o.account(program))
	if err != nil {
		return nil, err
	}
	common = append([]string{
		"--no-defaults", "--datadir=" + s.Path("data"), "--tmpdir=" + s.Dir, "--innodb-buffer-pool-size=32M", "--innodb-use-native-aio=0",
	}, common...)
	if s.user == nil && os.Geteuid() == 0 {
		common = append(common, "--user=root")
	}
	s.Init = slices.Concat([]string{initProgram}, common, initFlags)
	s.Command = slices.Concat([]string{program}, common, serverFlags, []string{
		"--socket=" + s.Path("socket"), "--pid-file=" + s.Path("pid"), "--bind-address=127.0.0.1", "--port=" + s.Port(),
		"--server-id=" + s.Port(), "--max-connections=300", "--skip-log-bin",
	})
	return s, nil
}
