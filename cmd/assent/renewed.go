package main

import (
	"log/slog"

	"github.com/assent-tx/assent/internal/typed"
)

// renewed returns what looks at the files of a setting whenever its value is needed, so that a change
// of them needs no restart. While they cannot be read, what they held last counts. It is an error if
// they cannot be read now.
func renewed[T any](flag string, log *slog.Logger, files []string, read func() (T, error)) (func() T, error) {
	latest, err := typed.Renew(read, func(err error) {
		log.Warn("the file of a setting cannot be read; the last one that could counts", "flag", flag, "error", err)
	}, files...)
	if err != nil {
		return nil, err
	}
	return latest.Fresh, nil
}
