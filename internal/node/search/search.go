// Package search reads the labels, keys and ids that users search for, in every form in which the command line and
// the console print them.
//
// Labels and keys may contain any punctuation, so text can be ambiguous: "a=1,b=2" is two labels or one, and
// "12345678" is a short id, a key or a label's value. The parsers therefore return every reading, and Any searches
// for all of them:
//
//	text ── Parse, ParseFilters ──> readings ── Any ──> one page
package search

import (
	"cmp"
	"context"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/text/input"
)

var (
	// FullID matches the id of a transaction.
	FullID = regexp.MustCompile(`^[0-9a-f]{8}-[0-9a-f]{4}-7[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}$`)
	// shortID matches the end of an id in lower case, as lists and titles display it: "transaction …0c9f31ab". An end
	// that includes a hyphen has the id's whole last group.
	shortID = regexp.MustCompile(`^(?:transaction)?[\s\p{Z}.…]*(?:([0-9a-f]{8,12})|[0-9a-f-]{0,22}-([0-9a-f]{12}))$`)
	// tooShortID is like shortID, but has too few characters to identify a transaction.
	tooShortID = regexp.MustCompile(`^(?:transaction)?[\s\p{Z}.…]*[0-9a-f]{1,7}$`)
	// keyDecoration matches the heading and the mode that are printed around a key.
	keyDecoration = regexp.MustCompile(`^KEY(?: STILL LOCKED)?\s+|\s+\(?(?:exclusive|shared|update)\)?$`)
)

// Reading is one interpretation of a search. Its fields are as in wire.SearchQuery.
type Reading struct {
	ID, IDSuffix string
	Labels       wire.Labels
	LabelValue   string
	Service, Key string
}

// Parse returns the readings of free text, the most specific first. There is at least one.
func Parse(text string) (list []Reading, _ error) {
	text = strings.TrimSpace(text)
	plain := unquote(text)
	for _, labels := range []wire.Labels{printedLabels(plain), oneLabel(plain, unquote), oneLabel(plain, strings.TrimSpace)} {
		if len(labels) > 0 && wire.CheckLabels(labels) == nil {
			list = add(list, Reading{Labels: labels})
		}
	}
	qualified, bare := keys(text)
	list = append(list, qualified...)
	if id := input.TransactionID(plain); FullID.MatchString(id) {
		list = append(list, Reading{ID: id})
	} else if suffix := IDSuffix(plain); suffix != "" {
		list = append(list, Reading{IDSuffix: suffix})
	}
	list = append(list, bare...)
	// a key's control characters are printed in quotes
	if wire.CheckLabels(wire.Labels{"a": plain}) == nil || plain != text && wire.CheckIdempotencyKey(plain) == nil {
		list = append(list, Reading{LabelValue: plain})
	}
	if len(list) == 0 {
		return nil, reason.New(reason.InvalidField, "enter an id or its last 8 characters, a label such as order=4711, its value, or a lock key",
			"%.60q is not a transaction id, a label or a key", text)
	}
	return list, nil
}

// IDSuffix returns the digits to search for if text is the end of an id, and otherwise "".
func IDSuffix(text string) string {
	if m := shortID.FindStringSubmatch(strings.ToLower(text)); m != nil {
		return m[1] + m[2]
	}
	return ""
}

// Hint returns a sentence on why a search for text may have found nothing, or "".
func Hint(text string) string {
	if tooShortID.MatchString(strings.ToLower(unquote(text))) {
		return "To search by the end of an id, enter at least its last 8 characters."
	}
	return ""
}

// ParseFilters returns the readings of a filter for labels and one for a key, either of which may be empty. With a
// service, the key of a reading differs from the given one only if that was written as service=key, or is decorated.
func ParseFilters(labels []string, service, key string) (list []Reading, _ error) {
	sets, err := labelSets(labels)
	if err != nil {
		return nil, err
	}
	byKey := []Reading{{}}
	if key != "" {
		qualified, bare := keys(key)
		if service != "" && !strings.Contains(key, service+"=") { // the key orders/1 of the service orders is not its key 1
			qualified = nil
		}
		byKey = slices.Concat(bare, qualified)
		if len(byKey) == 0 {
			return nil, reason.InField(reason.New(reason.InvalidKey,
				"specify the key as it was declared; '/' is the whole service", "%v", lock.CheckKey(key)), "key")
		}
	}
	for _, r := range byKey {
		for _, r.Labels = range sets {
			list = add(list, r)
		}
	}
	return list, nil
}

// keys returns the readings of text as service=key or service/key, and those as a key alone.
func keys(text string) (qualified, bare []Reading) {
	valid := func(key string) bool { return key == wire.WholeService || lock.CheckKey(key) == nil }
	for _, path := range []string{unquote(keyDecoration.ReplaceAllString(strings.TrimSpace(text), "")), text} {
		if valid(path) {
			bare = add(bare, Reading{Key: path})
		}
		at := strings.IndexAny(path, "=/")
		if at < 0 {
			continue
		}
		service := strings.ToLower(path[:at])
		for _, key := range []string{path[at+1:], unquote(path[at+1:])} { // quotes can be part of a key
			if wire.CheckServiceName(service) == nil && valid(key) {
				qualified = add(qualified, Reading{Service: service, Key: key})
			}
		}
	}
	return qualified, bare
}

// unquote removes the quotes and escapes with which text was printed or pasted.
func unquote(text string) string {
	if plain, err := strconv.Unquote(strings.TrimSpace(text)); err == nil {
		return plain
	}
	return input.Value(text)
}

func add(list []Reading, r Reading) []Reading {
	if slices.ContainsFunc(list, func(other Reading) bool { return reflect.DeepEqual(other, r) }) {
		return list
	}
	return append(list, r)
}

// Func returns a page of the transactions that match a query.
type Func func(context.Context, wire.SearchQuery) (wire.SearchPage, error)

// defaultPageSize applies if a query has no PageSize.
const defaultPageSize = 100

// Any returns a page of the transactions that match one of the readings, and the other filters of base.
func Any(ctx context.Context, find Func, base wire.SearchQuery, readings []Reading) (wire.SearchPage, error) {
	var parts []wire.SearchPart
	for _, r := range readings {
		q := base
		q.Labels, q.LabelValue, q.Key, q.Service = r.Labels, r.LabelValue, r.Key, cmp.Or(r.Service, base.Service)
		q.IDSuffix = cmp.Or(r.ID[max(len(r.ID)-wire.MaxIDSuffix, 0):], r.IDSuffix, base.IDSuffix)
		if base.Service != "" && q.Service != base.Service {
			continue
		}
		page, err := find(ctx, q)
		if err != nil {
			return wire.SearchPage{}, err
		}
		if r.ID != "" {
			page.Transactions = slices.DeleteFunc(page.Transactions, func(t wire.Transaction) bool { return t.ID != r.ID })
		}
		if len(parts) > 0 { // the readings search the same history, and its gaps must be listed only once
			page.History.Gaps = slices.DeleteFunc(slices.Clone(page.History.Gaps), func(g wire.Gap) bool { return listsGap(parts, g) })
		}
		parts = append(parts, wire.SearchPart{Transactions: page.Transactions, Through: page.NextPageToken, History: page.History})
	}
	if len(parts) == 0 {
		return wire.SearchPage{}, reason.New(reason.InvalidField, "omit the service", "the key belongs to a service other than %q", base.Service)
	}
	all := parts[0]
	if len(parts) > 1 {
		all = wire.MergeParts(parts, cmp.Or(base.PageSize, defaultPageSize), base.Newest)
	}
	return wire.SearchPage{
		TransactionPage: wire.TransactionPage{Transactions: all.Transactions, NextPageToken: all.Through},
		History:         all.History,
	}, nil
}

func listsGap(parts []wire.SearchPart, g wire.Gap) bool {
	return slices.ContainsFunc(parts, func(p wire.SearchPart) bool {
		return slices.ContainsFunc(p.History.Gaps, func(o wire.Gap) bool { return o.Shard == g.Shard && o.First == g.First && o.Last == g.Last })
	})
}
