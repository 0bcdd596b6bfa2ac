package main

import (
	"fmt"
	"maps"

	"github.com/assent-tx/assent/internal/node/search"
)

// labelFlag is the flag of the commands that begin a transaction.
type labelFlag struct {
	Label []string `sep:"none" placeholder:"NAME=VALUE" help:"Label by which txn list finds the transaction, such as order=4711; repeatable."`
}

// labels returns the labels of a request file, with those of the flags added. A flag overrides the file.
func (f *labelFlag) labels(fromFile map[string]string) (map[string]string, error) {
	flags, err := search.ExactLabels(f.Label)
	if err != nil {
		return nil, fmt.Errorf("--label: expected NAME=VALUE, once for each name: %w", err)
	}
	all := map[string]string{}
	maps.Copy(all, fromFile)
	maps.Copy(all, flags)
	return all, nil
}
