package main

import (
	"log/slog"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/typed"
)

// followed are the files of settings that a node reads again when they change. It goes on with the
// last good content of a broken one, so a revocation or a renewal would fail unnoticed if nobody asked.
type followed struct {
	registry prometheus.Registerer
	log      *slog.Logger
	troubles map[string]func() error // by flag; complete before the node starts
}

func newFollowed(registry prometheus.Registerer, log *slog.Logger) *followed {
	return &followed{registry, log, map[string]func() error{}}
}

// watch makes a metric and a vital of what is wrong with the files of a flag.
func (f *followed) watch(flag string, trouble func() error) {
	f.troubles[flag] = trouble
	f.registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "assent_file_unusable", ConstLabels: prometheus.Labels{"flag": flag},
		Help: "1 while something is wrong with the file of a setting that is read again when it changes.",
	}, func() float64 {
		if f.troubles[flag]() != nil {
			return 1
		}
		return 0
	}))
}

// follow reads the files of a flag now, which must succeed, and again whenever they have changed.
func follow[T any](f *followed, flag string, files []string, read func() (T, error)) (*typed.Renewed[T], error) {
	latest, err := typed.Renew(read, func(err error) {
		f.log.Warn("the file of a setting cannot be read; the last one that could counts", "flag", flag, "error", err)
	}, files...)
	if err == nil {
		f.watch(flag, latest.Trouble)
	}
	return latest, err
}
