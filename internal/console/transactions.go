package console

import (
	"cmp"
	"context"
	"html/template"
	"slices"

	"github.com/assent-tx/assent/internal/reason"
	"github.com/assent-tx/assent/internal/typed"
	"github.com/assent-tx/assent/internal/wire"
)

// option is one choice of a filter.
type option struct{ Value, Label string }

// stateOptions are the state filters of the API's transaction list, plus "open" and "all".
var stateOptions = []option{
	{"open", "Open"},
	{"active", "Active"},
	{"preparing", "Preparing"},
	{"in_doubt", "Not confirmed"},
	{"hazard", "Hazards"},
	{"stuck", "Stuck undos"},
	{"outbox", "Actions to run"},
	{"failing", "Failing messages"},
	{"committed", "Committed"},
	{"aborted", "Aborted"},
	{"all", "All"},
}

var ageOptions = []option{{"", "Any age"}, {"10s", "10 s"}, {"1m", "1 min"}, {"10m", "10 min"}, {"1h", "1 h"}, {"1d", "1 day"}}

var reasonOptions = func() []option {
	list := []option{{"", "Any or none"}}
	for _, r := range abortReasons {
		list = append(list, option{string(r.code), codeLabel(string(r.code))})
	}
	return list
}()

// withOption returns list with an option for value, adding one if necessary. The URL may contain a value that
// the list does not offer, and the page must show every active filter.
func withOption(list []option, value string) []option {
	if slices.ContainsFunc(list, func(o option) bool { return o.Value == value }) {
		return list
	}
	return append(slices.Clone(list), option{value, codeLabel(value)})
}

func optionTags(list []option, chosen string) (tags template.HTML) {
	for _, o := range withOption(list, chosen) {
		selected := ""
		if o.Value == chosen {
			selected = " selected"
		}
		tags += markup(`<option value="%s"%s>%s</option>`, o.Value, selected, o.Label)
	}
	return tags
}

type transactionList struct {
	State         string
	States        []option
	Ages, Reasons template.HTML
	Filtered      bool
	Rows          []statusSummary
	Pager         pager
}

func readTransactions(ctx context.Context, v *pageRequest) (view, error) {
	q := wire.ListQuery{
		Service: v.Query.Get("service"), Reason: v.Query.Get("reason"),
		PageToken: v.Query.Get("after"), PageSize: rowsPerPage,
	}
	age, state := v.Query.Get("age"), v.Query.Get("state")
	if age != "" {
		var err error
		if q.OlderThan, err = typed.Duration(age); err != nil || q.OlderThan < 0 {
			return view{}, reason.New(reason.InvalidDuration, "use a duration such as 90s, 15m or 30d", "%.40q is not a valid age", age)
		}
	}
	if q.Reason != "" { // a filter on the abort reason should also match transactions that have ended
		state = cmp.Or(state, "all")
	}
	state = cmp.Or(state, "open")
	order := "oldest first"
	if q.Newest = state == "all" || state == "committed" || state == "aborted"; q.Newest {
		order = "newest first"
	}
	list := v.api.Transactions
	if state == "open" {
		list = v.openTransactions
	} else if state != "all" {
		q.State = state
	}
	found, err := list(ctx, q)
	if err != nil {
		return view{}, err
	}
	d := &transactionList{
		State: state, States: withOption(stateOptions, state), Ages: optionTags(ageOptions, age), Reasons: optionTags(reasonOptions, q.Reason),
		Filtered: q.Service+q.Reason+age != "",
		Pager:    v.pager(number(len(found.Transactions))+" on this page, "+order, found.NextPageToken),
	}
	for i := range found.Transactions {
		d.Rows = append(d.Rows, summarizeStatus(&found.Transactions[i]))
	}
	return view{Title: "Transactions", Data: d}, nil
}

// openTransactions merges the lists of the three open states. It reads them in the order in which a
// transaction passes through them. If a transaction advances between reads, its latest state is kept.
func (v *pageRequest) openTransactions(ctx context.Context, q wire.ListQuery) (wire.TransactionPage, error) {
	var all []wire.Transaction
	more := false
	for _, q.State = range []string{"active", "preparing", "in_doubt"} {
		part, err := v.api.Transactions(ctx, q)
		if err != nil {
			return part, err
		}
		all, more = slices.Concat(part.Transactions, all), more || part.NextPageToken != ""
	}
	slices.SortStableFunc(all, func(a, b wire.Transaction) int { return cmp.Compare(a.ID, b.ID) })
	all = slices.CompactFunc(all, func(a, b wire.Transaction) bool { return a.ID == b.ID })
	open := wire.TransactionPage{Transactions: all[:min(len(all), q.PageSize)]}
	if n := len(open.Transactions); n > 0 && (more || len(all) > n) {
		open.NextPageToken = all[n-1].ID
	}
	return open, nil
}
