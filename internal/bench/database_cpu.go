package bench

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
)

var databasePrograms = []string{"postgres", "mysqld", "mariadbd"}

var errNoServerProcess = errors.New("it may run in a container, on another machine or without /proc")

// databaseCPU measures the CPU time of the SQL servers under test.
type databaseCPU struct {
	proc    fs.FS    // /proc; see proc(5)
	servers []string // the id of each server's main process; if nil, every SQL server counts
}

// newDatabaseCPU finds the processes of the servers in cfg.DSNs. If it cannot find one, it prints the reason, and falls back
// to all SQL servers on this machine, which include those in containers.
func newDatabaseCPU(ctx context.Context, cfg *Config, progress io.Writer) databaseCPU {
	cpu := databaseCPU{proc: os.DirFS("/proc")}
	find := findPostgresProcess
	if cfg.Agent == "mysql" {
		find = findMySQLProcess
	}
	for i, dsn := range cfg.DSNs {
		pid, err := find(ctx, cpu.proc, dsn)
		if err != nil {
			fmt.Fprintf(progress, "CPU time includes every SQL server on this machine, because server %d has no known process: %v\n", i+1, err)
			return databaseCPU{proc: cpu.proc}
		}
		cpu.servers = append(cpu.servers, pid)
	}
	return cpu
}

func findPostgresProcess(ctx context.Context, proc fs.FS, dsn string) (pid string, err error) {
	conn, err := pgx.Connect(ctx, dsn)
	if err != nil {
		return "", errors.New("cannot connect") // the driver's error may hold the password
	}
	defer conn.Close(ctx)
	if err := conn.QueryRow(ctx, `SELECT pg_backend_pid()::text`, pgx.QueryExecModeSimpleProtocol).Scan(&pid); err != nil {
		return "", err
	}
	session, found := readDatabaseProcess(proc, pid)
	if !found {
		return "", errNoServerProcess
	}
	return session.parent, nil
}

func findMySQLProcess(ctx context.Context, proc fs.FS, dsn string) (pid string, err error) {
	cfg, err := mysqlConfig(dsn)
	if err != nil {
		return "", err
	}
	cfg.DBName = ""
	connector, err := mysql.NewConnector(cfg)
	if err != nil {
		return "", err
	}
	db := sql.OpenDB(connector)
	defer db.Close()
	var host, pidFile string
	if err := db.QueryRowContext(ctx, `SELECT @@hostname, @@pid_file`).Scan(&host, &pidFile); err != nil {
		return "", err
	}
	if here, _ := os.Hostname(); host != here { // a local server may use the same path
		return "", errNoServerProcess
	}
	text, err := os.ReadFile(pidFile)
	if err != nil {
		return "", err
	}
	pid = strings.TrimSpace(string(text))
	if _, found := readDatabaseProcess(proc, pid); !found {
		return "", errNoServerProcess
	}
	return pid, nil
}

// usedUs returns the servers' CPU time so far, in microseconds. It includes their children, running or exited, because
// PostgreSQL has a process for each connection.
func (c databaseCPU) usedUs() (float64, error) {
	const usPerTick = 10_000
	pids, err := fs.Glob(c.proc, "[0-9]*")
	if err != nil {
		return 0, err
	}
	var sum float64
	for _, pid := range pids {
		p, found := readDatabaseProcess(c.proc, pid)
		if !found || c.servers != nil && !slices.Contains(c.servers, pid) && !slices.Contains(c.servers, p.parent) {
			continue
		}
		for _, field := range p.ticks {
			ticks, err := strconv.ParseFloat(field, 64)
			if err != nil {
				return 0, fmt.Errorf("read /proc/%s/stat: %w", pid, err)
			}
			sum += ticks * usPerTick
		}
	}
	return sum, nil
}

// databaseProcess holds fields of /proc/PID/stat.
type databaseProcess struct {
	parent string
	ticks  []string // utime, stime, cutime and cstime
}

// readDatabaseProcess finds nothing if the process has exited, or is not part of an SQL server.
func readDatabaseProcess(proc fs.FS, pid string) (p databaseProcess, found bool) {
	text, err := fs.ReadFile(proc, pid+"/stat")
	fields := strings.Fields(string(text))
	if err != nil || len(fields) < 17 || !slices.ContainsFunc(databasePrograms, func(name string) bool { return fields[1] == "("+name+")" }) {
		return p, false
	}
	return databaseProcess{parent: fields[3], ticks: fields[13:17]}, true
}
