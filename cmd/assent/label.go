package main

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/assent-tx/assent/internal/server/rest"
)

// labelFlag is the flag of the commands that begin a transaction.
type labelFlag struct {
	Label []string `sep:"none" placeholder:"NAME=VALUE" help:"Label by which txn list finds the transaction, such as order=4711; repeatable."`
}

// labels returns the labels of a request file, with those of the flags added. A flag overrides the file.
func (f *labelFlag) labels(fromFile map[string]string) (map[string]string, error) {
	flags := map[string]string{}
	for _, text := range f.Label {
		at := strings.IndexAny(text, "=:") // the API's search writes name:value
		if at < 0 {
			return nil, fmt.Errorf("--label %s: expected NAME=VALUE", text)
		}
		name, value := text[:at], text[at+1:]
		if other, twice := flags[name]; twice && other != value {
			return nil, fmt.Errorf("--label %s: %s already has the value %q", text, name, other)
		}
		flags[name] = value
	}
	all := map[string]string{}
	maps.Copy(all, fromFile)
	maps.Copy(all, flags)
	return all, nil
}

// labelTexts returns a transaction's labels as NAME=VALUE, sorted by name. A value is quoted if it could be
// mistaken for further labels or columns.
func labelTexts(t *rest.Transaction) (texts []string) {
	for _, name := range slices.Sorted(maps.Keys(t.Labels)) {
		value := t.Labels[name]
		if strings.ContainsAny(value, `," `) || quoteIfNeeded(value) != value {
			value = strconv.Quote(value)
		}
		texts = append(texts, name+"="+value)
	}
	return texts
}
