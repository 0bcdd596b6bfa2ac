package main

import (
	"cmp"
	"log/slog"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/text/input"
)

// watchedFiles tracks the files that a node reloads when they change. If a file becomes invalid, the node keeps
// using its last valid content. Such errors are reported here, or a failed revocation or renewal would go
// unnoticed.
type watchedFiles struct {
	registry   prometheus.Registerer
	log        *slog.Logger
	loadErrors map[string]func() error // by flag; not modified after the node starts
	exposed    map[string]func() error // likewise; checks for world-readable secrets
}

func newWatchedFiles(registry prometheus.Registerer, log *slog.Logger) *watchedFiles {
	return &watchedFiles{registry, log, map[string]func() error{}, map[string]func() error{}}
}

// watch reports errors in a flag's files as a metric and in the node's vitals.
func (f *watchedFiles) watch(flag string, loadError func() error) {
	f.loadErrors[flag] = loadError
	f.gauge("assent_file_unusable", "1 while a setting's file, which is reloaded when it changes, cannot be used.", flag, f.loadErrors)
}

// watchAgents reports errors in the passwords and TLS files of the node's agents.
func (f *watchedFiles) watchAgents(agents []*agent.Settings) {
	for _, s := range agents {
		name, check := "agent "+s.Service, s.WatchReloads()
		if other := f.loadErrors[name]; other != nil { // agents of one service share a gauge
			f.loadErrors[name] = func() error { return cmp.Or(other(), check()) }
		} else {
			f.watch(name, check)
		}
	}
}

// watchMode reports, as a metric and in the node's vitals, whether every user can read a secret file.
// The secret is used regardless.
func (f *watchedFiles) watchMode(flag, file string) {
	f.exposed[flag] = func() error { return input.Exposed(file) }
	f.gauge("assent_file_exposed", "1 while every user of the machine can read or change a file that contains a secret.", flag, f.exposed)
}

// gauge registers a gauge that is 1 while the flag's check fails.
func (f *watchedFiles) gauge(name, help, flag string, checks map[string]func() error) {
	f.registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: name, Help: help, ConstLabels: prometheus.Labels{"flag": flag},
	}, func() float64 {
		if checks[flag]() != nil {
			return 1
		}
		return 0
	}))
}

// watchFiles loads a flag's files, and reloads them when they change. The initial load must succeed.
func watchFiles[T any](f *watchedFiles, flag string, files []string, read func() (T, error)) (*input.Renewed[T], error) {
	latest, err := input.Renew(read, func(err error) {
		f.log.Warn("cannot read a setting's file; using its last valid content", "flag", flag, "error", err)
	}, files...)
	if err == nil {
		f.watch(flag, latest.Trouble)
	}
	return latest, err
}
