package mysqltest

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/assent-tx/assent/internal/testbed/localserver"
)

var initializing sync.Mutex

// initialize creates a server's data directory as a copy of a template, which test processes share, because
// initializing takes up to ten seconds.
func initialize(server *localserver.Server) error {
	program, err := os.Stat(server.Command[0])
	if err != nil {
		return err
	}
	key := sha256.Sum256(fmt.Append(nil, program.Size(), program.ModTime(), strings.ReplaceAll(fmt.Sprint(server.Init), server.Dir, "")))
	template := filepath.Join(os.TempDir(), fmt.Sprintf("assent-mysql-template-%d-%x", os.Geteuid(), key[:6]))
	data := server.Path("data")

	initializing.Lock()
	defer initializing.Unlock()
	if _, err := os.Stat(filepath.Join(template, "mysql")); err != nil {
		if err := server.Initialize(context.Background()); err != nil {
			return err
		}
		_ = os.Remove(filepath.Join(data, "auto.cnf")) // MySQL only: each copy gets its own server_uuid
		// The template appears atomically, because other processes may be creating it too.
		if err := os.Rename(data, template); errors.Is(err, os.ErrExist) {
			return nil
		} else if err != nil {
			return err
		}
	}
	server.Init = nil
	return os.CopyFS(data, os.DirFS(template))
}
