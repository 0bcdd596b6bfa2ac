package console

import (
	"maps"
	"net/url"
	"slices"
	"strconv"

	"github.com/assent-tx/assent/internal/node/findings"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// rowsPerPage bounds the cost of refreshing a list.
const rowsPerPage = 25

// pager is the navigation line below a list. A link is empty if there is no page to go to.
type pager struct{ Text, First, Next string }

// With returns the URL of the first page of the current list, with one query parameter changed.
func (v *pageRequest) With(name, value string) string {
	query := maps.Clone(v.Query)
	query.Del("after")
	query.Set(name, value)
	maps.DeleteFunc(query, func(_ string, values []string) bool { return values[0] == "" })
	return (&url.URL{Path: v.page.name, RawQuery: query.Encode()}).String()
}

// without returns the URL of the current page without some query parameters.
func (v *pageRequest) without(names ...string) string {
	query := maps.Clone(v.Query)
	for _, name := range names {
		query.Del(name)
	}
	return (&url.URL{Path: v.page.name, RawQuery: query.Encode()}).String()
}

func (v *pageRequest) pager(text, next string) pager {
	p := pager{Text: text}
	if v.Query.Get("after") != "" {
		p.First = v.With("after", "")
	}
	if next != "" {
		p.Next = v.With("after", next)
	}
	return p
}

// pageOf returns the requested page of a complete list. If the list has shrunk and that page no longer exists,
// it returns the last page.
func pageOf[T any](v *pageRequest, list []T, size int, order string) ([]T, pager, error) {
	from := 0
	if after := v.Query.Get("after"); after != "" {
		var err error
		if from, err = strconv.Atoi(after); err != nil || from < 0 {
			return nil, pager{}, wire.InvalidPageToken(after)
		}
	}
	if from >= len(list) {
		from = max(len(list)-size, 0)
	}
	to, next := min(from+size, len(list)), ""
	if to < len(list) {
		next = strconv.Itoa(to)
	}
	return list[from:to], v.pager(number(from+1)+" to "+number(to)+" of "+number(len(list))+", "+order, next), nil
}

// snapshotWith returns the snapshot, or an error if the given part could not be read. Showing an empty list
// instead would wrongly suggest that nothing is wrong.
func (v *pageRequest) snapshotWith(part string) (*findings.Snapshot, error) {
	if slices.Contains(v.snapshot.Missing, part) {
		return nil, reason.New(reason.NotReady, "check the findings: a shard may have no leader", "the %s cannot be read right now", part)
	}
	return v.snapshot, nil
}
