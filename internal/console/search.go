package console

import (
	"context"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/lock"
	"github.com/assent-tx/assent/internal/reason"
	"github.com/assent-tx/assent/internal/typed"
	"github.com/assent-tx/assent/internal/wire"
)

// Text in the search box can be ambiguous: "order=ID" is a label or a log field, and "12345678" is a short id
// or a key. The search page tries each reading, and redirects to the first that finds something. The URL of a
// result thus names one query, which its further pages and filters keep.

var (
	fullID = regexp.MustCompile(`^[0-9a-f]{8}-[0-9a-f]{4}-7[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}$`)
	// shortID matches the end of an id, as lists and titles display it: "Transaction …0c9f31ab".
	shortID = regexp.MustCompile(`^(?:transaction)?[\s\p{Z}.…]*([0-9a-f]{8,12})$`)
	// labelText matches name=value, and name:value as in the API's filter. It does not match a URL.
	labelText = regexp.MustCompile(`^([\w.-]+)(?:\s*=\s*(.+)|:([^\s/].*))$`)
)

// reading is one interpretation of the text in the search box: the id of a transaction, or else a query.
type reading struct {
	id    string
	query wire.SearchQuery
}

// readingsOf returns the possible readings of text, the most specific first.
func readingsOf(text string, isService func(name string) bool) (list []reading) {
	exact := strings.TrimSpace(text) // quotes can be part of a key
	text = typed.Value(text)
	for _, words := range [][]string{strings.Fields(text), {text}} {
		if labels := labelsOf(words); labels != nil && (len(list) == 0 || len(list[0].query.Labels) > 1) {
			list = append(list, reading{query: wire.SearchQuery{Labels: labels}})
		}
	}
	keys := slices.Compact([]string{text, exact})
	for _, path := range keys {
		service, key, _ := strings.Cut(path, "/")
		if service = strings.ToLower(service); isService(service) && lock.CheckKey(key) == nil {
			list = append(list, reading{query: wire.SearchQuery{ListQuery: wire.ListQuery{Service: service}, Key: key}})
		}
	}
	if id := typed.TransactionID(text); fullID.MatchString(id) {
		list = append(list, reading{id: id})
	} else if m := shortID.FindStringSubmatch(strings.ToLower(text)); m != nil {
		list = append(list, reading{query: wire.SearchQuery{IDSuffix: m[1]}})
	}
	for _, key := range keys {
		if lock.CheckKey(key) == nil {
			list = append(list, reading{query: wire.SearchQuery{Key: key}})
		}
	}
	return list
}

// labelsOf returns the labels that the words spell, or nil unless each is a valid label with its own name.
func labelsOf(words []string) wire.Labels {
	labels := wire.Labels{}
	for _, word := range words {
		if m := labelText.FindStringSubmatch(word); m != nil {
			labels[strings.ToLower(m[1])] = typed.Value(m[2] + m[3])
		}
	}
	if len(words) == 0 || len(labels) != len(words) || wire.CheckLabels(labels) != nil {
		return nil
	}
	return labels
}

// link returns the page that shows the reading's result.
func (r *reading) link() string {
	if r.id != "" {
		return link("transaction", "id", r.id)
	}
	query := url.Values{"label": labelPairs(r.query.Labels), "service": {r.query.Service}, "key": {r.query.Key}, "suffix": {r.query.IDSuffix}}
	maps.DeleteFunc(query, func(_ string, values []string) bool { return len(values) == 0 || values[0] == "" })
	return "transactions?" + query.Encode()
}

// labelPairs returns each label as name=value, sorted by name.
func labelPairs(labels map[string]string) (pairs []string) {
	for _, name := range slices.Sorted(maps.Keys(labels)) {
		pairs = append(pairs, name+"="+labels[name])
	}
	return pairs
}

func readSearch(ctx context.Context, v *pageRequest) (view, error) {
	v.static, v.Sought = true, v.Query.Get("q")
	readings := readingsOf(v.Sought, func(name string) bool {
		return slices.ContainsFunc(v.snapshot.Services, func(s wire.Service) bool { return s.Name == name })
	})
	if len(readings) == 0 {
		return view{}, reason.New(reason.InvalidField, "enter an id or its last 8 characters, a label such as order=4711, or a lock key",
			"%.60q is not a transaction id, a label or a key", v.Sought)
	}
	for i := range readings {
		if to, err := v.try(ctx, &readings[i]); to != "" || err != nil {
			return view{redirect: to}, err
		}
	}
	return view{redirect: readings[0].link()}, nil // that page says how far the history reaches
}

// try returns the page with a reading's results, or "" if it has none.
func (v *pageRequest) try(ctx context.Context, r *reading) (string, error) {
	if r.id != "" {
		if _, err := v.api.Transaction(ctx, r.id); hasReason(err, reason.NotFound) || hasReason(err, reason.IDExpired) {
			return "", nil
		}
		return r.link(), nil // that page reports any other error
	}
	q := r.query
	q.Newest, q.PageSize = true, 2
	found, err := v.search(ctx, q)
	switch {
	case hasReason(err, reason.UpgradePending) && q.IDSuffix != "":
		id, err := v.completeID(ctx, q.IDSuffix)
		return link("transaction", "id", id), err
	case hasReason(err, reason.UpgradePending): // the text may still be an id
		return "", nil
	case err != nil:
		return "", err
	case q.IDSuffix != "" && len(found.Transactions) == 1 && found.NextPageToken == "":
		return link("transaction", "id", found.Transactions[0].ID), nil
	case len(found.Transactions) > 0:
		return r.link(), nil
	}
	return "", nil
}

// searchedPages bounds the requests that one page makes for one query.
const searchedPages = 3

// search returns a page of results. The API may return a short page that has a successor, so it reads on.
func (v *pageRequest) search(ctx context.Context, q wire.SearchQuery) (all wire.SearchPage, err error) {
	for range searchedPages {
		page, err := v.api.Search(ctx, q)
		if err != nil {
			return wire.SearchPage{}, err
		}
		all.Transactions, all.NextPageToken, all.History = append(all.Transactions, page.Transactions...), page.NextPageToken, page.History
		if q.PageToken, q.PageSize = page.NextPageToken, q.PageSize-len(page.Transactions); q.PageToken == "" || q.PageSize <= 0 {
			break
		}
	}
	return all, nil
}

// completeID expands a short id by reading the lists, for a cluster in which some leader cannot search yet. It
// fails unless exactly one transaction matches.
func (v *pageRequest) completeID(ctx context.Context, suffix string) (string, error) {
	var ids []string
	for _, state := range []string{"active", "preparing", "in_doubt", "outbox", "hazard", ""} {
		// Use the same order as the console's lists, where the user probably saw the short id.
		q := wire.ListQuery{State: state, Newest: state == "", PageSize: bulkSize}
		for range searchedPages {
			page, err := v.api.Transactions(ctx, q)
			if err != nil {
				return "", err
			}
			for i := range page.Transactions {
				if id := page.Transactions[i].ID; strings.HasSuffix(id, suffix) && !slices.Contains(ids, id) {
					ids = append(ids, id)
				}
			}
			if q.PageToken = page.NextPageToken; q.PageToken == "" {
				break
			}
		}
	}
	switch len(ids) {
	case 0:
		return "", reason.New(reason.NotFound, "paste the full id to search all transactions", "no open or recent transaction has an id that ends in %s", suffix)
	case 1:
		return ids[0], nil
	}
	return "", reason.New(reason.InvalidID, "paste the full id", "%d ids end in %s, including %s and %s", len(ids), suffix, ids[0], ids[1])
}
