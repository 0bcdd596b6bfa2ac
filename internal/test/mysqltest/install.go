package mysqltest

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
)

// InstallationVariable is the environment variable that selects the server to test: the prefix of an
// installation, which has bin/mysqld or bin/mariadbd. The default is the system's server.
const InstallationVariable = "ASSENT_TEST_MYSQL"

// installation is an installed server.
type installation struct {
	server   string // the path of the executable
	mariaDB  bool
	template string // an initialized data directory, which is only ever copied
}

var installed = sync.OnceValues(func() (*installation, error) {
	server, err := findServer()
	if err != nil {
		return nil, err
	}
	version, err := exec.Command(server, "--version").Output()
	if err != nil {
		return nil, fmt.Errorf("%s --version: %w", server, err)
	}
	in := &installation{server: server, mariaDB: strings.Contains(string(version), "MariaDB")}
	// Initializing takes up to ten seconds, so test processes share the result.
	key := sha256.Sum256(fmt.Append(version, server, in.storageFlags()))
	in.template = filepath.Join(os.TempDir(), fmt.Sprintf("assent-mysql-template-%d-%x", os.Geteuid(), key[:6]))
	if _, err := os.Stat(filepath.Join(in.template, "mysql")); err == nil {
		return in, nil
	}
	return in, in.initialize()
})

func findServer() (string, error) {
	candidates := []string{"mariadbd", "/usr/sbin/mariadbd", "mysqld", "/usr/sbin/mysqld"}
	missing := errors.New("no server is installed: run `make deps`, or install Debian's package mariadb-server")
	if prefix := os.Getenv(InstallationVariable); prefix != "" {
		candidates = []string{filepath.Join(prefix, "bin", "mariadbd"), filepath.Join(prefix, "bin", "mysqld")}
		missing = fmt.Errorf("%s=%s has neither bin/mariadbd nor bin/mysqld", InstallationVariable, prefix)
	}
	for _, name := range candidates {
		if path, err := exec.LookPath(name); err == nil {
			return path, nil
		}
	}
	return "", missing
}

// storageFlags are the flags that initialization and server have in common. They keep the files small.
func (in *installation) storageFlags() []string {
	flags := []string{"--innodb-buffer-pool-size=32M", "--innodb-use-native-aio=0"}
	if os.Geteuid() == 0 {
		flags = append(flags, "--user=root")
	}
	if in.mariaDB {
		return append(flags, "--innodb-log-file-size=8M", "--feedback=OFF")
	}
	return append(flags, "--innodb-redo-log-capacity=16M", "--performance-schema=OFF")
}

// initialize creates the template. It appears atomically, because other processes may be doing the same.
func (in *installation) initialize() error {
	dir, err := os.MkdirTemp("", "assent-mysql-init-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	data := filepath.Join(dir, "data")
	program, flags := in.server, []string{"--initialize-insecure"}
	if in.mariaDB {
		program = filepath.Join(filepath.Dir(filepath.Dir(in.server)), "bin", "mariadb-install-db")
		flags = []string{"--auth-root-authentication-method=normal", "--skip-test-db", "--skip-name-resolve"}
	}
	flags = append(append([]string{"--no-defaults", "--datadir=" + data, "--tmpdir=" + dir}, flags...), in.storageFlags()...)
	if out, err := exec.Command(program, flags...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", program, err, out)
	}
	_ = os.Remove(filepath.Join(data, "auto.cnf")) // MySQL only: each copy gets its own server_uuid
	if err := os.Rename(data, in.template); err != nil && !errors.Is(err, os.ErrExist) {
		return err
	}
	return nil
}
