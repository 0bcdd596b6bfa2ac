package console

import (
	"context"
	"regexp"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/reason"
	"github.com/assent-tx/assent/internal/wire"
)

var (
	fullID = regexp.MustCompile(`^[0-9a-f]{8}-[0-9a-f]{4}-7[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}$`)
	// shortID matches the end of an id, as lists and titles display it: "Transaction …0c9f31ab".
	shortID = regexp.MustCompile(`^(?:transaction)?[\s\p{Z}.…]*([0-9a-f]{8,12})$`)
)

// searchedPages bounds how many pages of each list are searched for a short id. There is no index on id
// suffixes.
const searchedPages = 3

// completeID expands the short id in text to a full id. It fails unless exactly one transaction matches.
func (v *pageRequest) completeID(ctx context.Context, text string) (string, error) {
	m := shortID.FindStringSubmatch(strings.ToLower(text))
	if m == nil {
		return "", reason.New(reason.InvalidID, "paste one id, its last 8 characters, an Idempotency-Key or a link", "%.60q is not a valid transaction id", text)
	}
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
				if id := page.Transactions[i].ID; strings.HasSuffix(id, m[1]) && !slices.Contains(ids, id) {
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
		return "", reason.New(reason.NotFound, "paste the full id to search all transactions", "no open or recent transaction has an id that ends in %s", m[1])
	case 1:
		return ids[0], nil
	}
	return "", reason.New(reason.InvalidID, "paste the full id", "%d ids end in %s, including %s and %s", len(ids), m[1], ids[0], ids[1])
}
