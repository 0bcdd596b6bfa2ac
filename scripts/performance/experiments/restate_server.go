package experiments

import (
	"context"
	"errors"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/assent-tx/assent/internal/testbed/freeport"
)

const (
	restateStartTimeout = 2 * time.Minute
	restatePollInterval = 200 * time.Millisecond
)

// restateServer is one node of Restate, and the worker that serves its saga.
type restateServer struct {
	dir       string
	processes []*exec.Cmd
}

// start runs the server and the worker from the directory programs. It returns once a saga has committed.
func (s *restateServer) start(ctx context.Context, programs string, load *sagaLoad, stepURL string) (sagaSystem, error) {
	server, worker := filepath.Join(programs, "server"), filepath.Join(programs, "worker")
	err := checkIsolated()
	if err != nil {
		return sagaSystem{}, err
	}
	var ingress, admin, fabric, workerAddress string
	for _, address := range []*string{&ingress, &admin, &fabric, &workerAddress} {
		if *address, err = freeport.Address(); err != nil {
			return sagaSystem{}, err
		}
	}
	// One partition is faster on a small machine than the default of 24.
	node := exec.CommandContext(ctx, server, "--base-dir", filepath.Join(s.dir, "restate"), "--default-num-partitions", "1",
		"--listen-mode", "tcp", "--bind-ip", "127.0.0.1", "--bind-address", fabric, "--advertised-address", "http://"+fabric,
		"--log-filter", "error,octocrab=off", "--no-logo")
	node.Env = []string{"RESTATE_DISABLE_TELEMETRY=true", "RESTATE_INGRESS__BIND_ADDRESS=" + ingress, "RESTATE_ADMIN__BIND_ADDRESS=" + admin}
	for _, cmd := range []*exec.Cmd{node, exec.CommandContext(ctx, worker, workerAddress, stepURL)} {
		cmd.Stderr = os.Stderr
		if err := cmd.Start(); err != nil {
			return sagaSystem{}, err
		}
		s.processes = append(s.processes, cmd)
	}
	signal := func(which syscall.Signal) func() {
		return func() { _ = node.Process.Signal(which) } // if the node has exited, its next saga fails
	}
	system := sagaSystem{"http://" + ingress + "/saga/run", payment, signal(syscall.SIGSTOP), signal(syscall.SIGCONT)}

	ctx, cancel := context.WithTimeout(ctx, restateStartTimeout)
	defer cancel()
	for {
		_, err := load.send(ctx, http.MethodPost, "http://"+admin+"/deployments", `{"uri":"http://`+workerAddress+`"}`)
		if err == nil {
			err = load.runSaga(ctx, system)
		}
		if err == nil {
			return system, nil
		}
		select {
		case <-ctx.Done():
			return sagaSystem{}, err
		case <-time.After(restatePollInterval):
		}
	}
}

// checkIsolated fails unless loopback is the only network, because no setting keeps Restate from looking for a newer release.
func checkIsolated() error {
	interfaces, err := net.Interfaces()
	if slices.ContainsFunc(interfaces, func(i net.Interface) bool { return i.Flags&(net.FlagUp|net.FlagLoopback) == net.FlagUp }) {
		return errors.New("it must run in a network namespace of its own: use `make performance ARGS=restate`")
	}
	return err
}

func (s *restateServer) stop() {
	for _, cmd := range s.processes {
		_ = cmd.Process.Kill() // it may have exited already
		_ = cmd.Wait()
	}
}
