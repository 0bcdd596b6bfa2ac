package search

import (
	"context"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

func FuzzPrintedLabelsAreReadBack(f *testing.F) {
	for _, value := range []string{"1", "a b", "1,c=2", `"x"`, "'x'", "“x”", " x ", `a\n`, "x\u202e", "https://h/?a=b", "//h", "10:30", "LABEL c=1"} {
		f.Add(value, "plain")
		f.Add(value, value)
	}
	f.Fuzz(func(t *testing.T, a, b string) {
		_, _ = Parse(a) // must not panic
		want := wire.Labels{"a": a, "b": b}
		if wire.CheckLabels(want) != nil {
			return
		}
		isWanted := func(r Reading) bool { return maps.Equal(r.Labels, want) }
		for _, separator := range []string{",", " ", "\nLABEL  "} {
			text := strings.Join(FormatLabels(want), separator)
			if got, err := Parse(text); !slices.ContainsFunc(got, isWanted) {
				t.Errorf("Parse(%q) = %q, %v; want %q among them", text, got, err, want)
			}
			if got, err := ParseFilters([]string{text}, "", ""); !slices.ContainsFunc(got, isWanted) {
				t.Errorf("ParseFilters(%q) = %q, %v; want %q among them", text, got, err, want)
			}
		}
		if got, err := ParseFilters([]string{"a:" + a, "b:" + b}, "", ""); len(got) != 1 || !isWanted(got[0]) {
			t.Errorf("name:value is read as %q, %v; want only %q", got, err, want)
		}
	})
}

func TestKeyFilterIsReadWithAndWithoutAServicePrefix(t *testing.T) {
	for _, c := range []struct {
		service, key string
		want         []Reading
	}{
		{"", "seat", []Reading{{Key: "seat"}}},
		{"", "/", []Reading{{Key: "/"}}},
		{"", "hall=/", []Reading{{Service: "hall", Key: "/"}}},
		{"", "hall/seat", []Reading{{Key: "hall/seat"}, {Service: "hall", Key: "seat"}}},
		{"hall", "hall/seat", []Reading{{Key: "hall/seat"}}},
		{"hall", "hall=seat", []Reading{{Key: "hall=seat"}, {Service: "hall", Key: "seat"}}},
	} {
		if got, err := ParseFilters(nil, c.service, c.key); !reflect.DeepEqual(got, c.want) {
			t.Errorf("key %q at %q = %q, %v; want %q", c.key, c.service, got, err, c.want)
		}
	}
}

func TestAnyMergesPagesOfAllQueryInterpretations(t *testing.T) {
	ids := map[string][]string{"x": {"1", "2", "3", "7"}, "y": {"2", "5", "6", "8", "9"}}
	find := func(_ context.Context, q wire.SearchQuery) (page wire.SearchPage, _ error) {
		page.History.Gaps = []wire.Gap{{First: 1, Last: 2}}
		for _, id := range ids[q.Key] {
			if n := len(page.Transactions); n == q.PageSize {
				page.NextPageToken = page.Transactions[n-1].ID
			} else if id > q.PageToken {
				page.Transactions = append(page.Transactions, wire.Transaction{ID: id})
			}
		}
		return page, nil
	}
	for size := 1; size < 10; size++ {
		q, got := wire.SearchQuery{ListQuery: wire.ListQuery{PageSize: size}}, ""
		for range 10 {
			page, err := Any(t.Context(), find, q, []Reading{{Key: "x"}, {Key: "y"}})
			if err != nil || len(page.Transactions) > size || len(page.History.Gaps) != 1 {
				t.Fatalf("page = %+v, %v; want one gap and at most %d transactions", page, err, size)
			}
			for _, tx := range page.Transactions {
				got += tx.ID
			}
			if q.PageToken = page.NextPageToken; q.PageToken == "" {
				break
			}
		}
		if want := "12356789"; got != want {
			t.Errorf("pages of %d list %s, want %s", size, got, want)
		}
	}
}

func TestHintIsOnlyForTheShortEndOfAnID(t *testing.T) {
	for text, want := range map[string]bool{"9f31ab": true, " …9F31AB": true, "0c9f31ab": false, "order=1": false, "": false} {
		if got := Hint(text); (got != "") != want {
			t.Errorf("%q has the hint %q", text, got)
		}
	}
}
