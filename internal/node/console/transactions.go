package console

import (
	"cmp"
	"context"
	"html/template"
	"slices"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/node/search"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/text/input"
)

// option is one choice of a filter.
type option struct{ Value, Label string }

// The console has two more state filters than the API.
const (
	listOpen wire.ListState = "open"
	listAll  wire.ListState = "all"
)

// stateOptions are the state filters of the API's transaction list, plus "open" and "all".
var stateOptions = []option{
	{string(listOpen), "Open"},
	{string(wire.ListActive), "Active"},
	{string(wire.ListPreparing), "Preparing"},
	{string(wire.ListInDoubt), "In doubt"},
	{string(wire.ListHazard), "Hazards"},
	{string(wire.ListStuck), "Stuck undos"},
	{string(wire.ListOutbox), "Outbox"},
	{string(wire.ListFailing), "Failing messages"},
	{string(wire.ListCommitted), "Committed"},
	{string(wire.ListAborted), "Aborted"},
	{string(listAll), "All"},
}

var ageOptions = []option{{"", "Any age"}, {"10s", "10 s"}, {"1m", "1 min"}, {"10m", "10 min"}, {"1h", "1 h"}, {"1d", "1 day"}}

// withinOptions bound how long ago a transaction started. Any bound makes the list include the history.
var withinOptions = []option{{"1h", "1 h"}, {"1d", "1 day"}, {"2d", "2 days"}, {"7d", "7 days"}, {"30d", "30 days"}}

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
	State                  wire.ListState
	States                 []stateTab
	Ages, Withins, Reasons template.HTML
	Filtered               bool
	Rows                   []transactionRow
	Pager                  pager
	Ended                  bool // the state includes transactions that the history may have

	Search   wire.SearchQuery // the labels, key and short id that are searched for, if any
	Subject  string           // describes them, as in "the label order=4711"
	Hint     string           // why the search may have found nothing
	Clear    string           // URL of the same list or search without its filters
	Coverage *coverage        // nil unless the list includes the history
}

type transactionRow struct {
	statusSummary
	Buttons []button
}

type stateTab struct {
	option
	Count string // empty if the state is not counted
}

// listQueryOf reads the filters of the transaction list, except for the state.
func listQueryOf(v *pageRequest) (q wire.SearchQuery, err error) {
	q.ListQuery = wire.ListQuery{
		Service:   v.Query.Get("service"),
		Reason:    v.Query.Get("reason"),
		PageToken: v.Query.Get("after"),
		PageSize:  rowsPerPage,
	}
	q.Key, q.IDSuffix = v.Query.Get("key"), v.Query.Get("suffix")
	if q.Labels, err = search.ExactLabels(v.Query["label"]); err != nil {
		return q, err
	}
	if _, err := search.ParseFilters(nil, q.Service, q.Key); err != nil {
		return q, err
	}
	age := func(name string) (time.Duration, error) {
		text := v.Query.Get(name)
		if text == "" {
			return 0, nil
		}
		d, err := input.Duration(text)
		if err != nil || d < 0 {
			return 0, reason.New(reason.InvalidDuration, "use a duration such as 90s, 15m or 30d", "%.40q is not a valid age", text)
		}
		return d, nil
	}
	within, err := age("within")
	if err != nil {
		return q, err
	}
	if v.Query.Get("within") != "" {
		q.Since = v.Now.Add(-within)
	}
	q.OlderThan, err = age("age")
	return q, err
}

// describeSearch returns what a query searches for, as the end of a sentence and as text for the search box.
// Both are empty if the query only filters.
func describeSearch(q *wire.SearchQuery) (subject, text string) {
	var subjects []string
	if q.IDSuffix != "" {
		subjects, text = append(subjects, "an id that ends in "+q.IDSuffix), q.IDSuffix
	}
	if q.Key != "" {
		text = strings.TrimPrefix(q.Service+"/", "/") + q.Key
		subjects = append(subjects, "the key "+text)
	}
	if len(q.Labels) > 0 {
		text = strings.Join(search.FormatLabels(q.Labels), " ")
		subjects = append(subjects, plural(len(q.Labels), "the label ", "the labels ")+text)
	}
	return strings.Join(subjects, " and "), text
}

func readTransactions(ctx context.Context, v *pageRequest) (view, error) {
	q, err := listQueryOf(v)
	if err != nil {
		return view{}, err
	}
	d := &transactionList{
		State: wire.ListState(v.Query.Get("state")), Search: q,
		Ages: optionTags(ageOptions, v.Query.Get("age")), Reasons: optionTags(reasonOptions, q.Reason),
		Filtered: q.Service+q.Reason+v.Query.Get("age")+v.Query.Get("within") != "",
	}
	d.Subject, v.SearchText = describeSearch(&q)
	var readings []search.Reading
	if text := v.Query.Get("q"); text != "" {
		if readings, err = search.Parse(text); err != nil {
			return view{}, err
		}
		d.Subject, d.Hint, v.SearchText = "the label or key "+text, search.Hint(text), text
	}
	unbounded := option{"", "Any time"}
	if d.Subject == "" {
		unbounded.Label = "The retention"
	}
	d.Withins = optionTags(append([]option{unbounded}, withinOptions...), v.Query.Get("within"))
	states := stateOptions
	v.static = q.Searches() || readings != nil
	if v.static { // a search has no filter for all open states at once
		states = slices.DeleteFunc(slices.Clone(states), func(o option) bool { return o.Value == string(listOpen) })
	}
	// These filters are mainly for ended transactions.
	if d.State == "" && q.Reason != "" || v.static && (d.State == "" || d.State == listOpen) {
		d.State = listAll
	}
	d.State = cmp.Or(d.State, listOpen)
	d.Ended = d.State == listAll || d.State == wire.ListCommitted || d.State == wire.ListAborted
	d.Clear = v.without("after", "service", "reason", "age", "within")
	order := "oldest first"
	q.Newest = d.Ended
	if q.Newest {
		order = "newest first"
	}
	if d.State != listOpen && d.State != listAll {
		q.State = d.State
	}

	var found wire.SearchPage
	switch {
	case v.static:
		if readings != nil {
			found, err = search.Any(ctx, v.search, q, readings)
		} else {
			found, err = v.search(ctx, q)
		}
		if found.History.CompleteSince.Before(q.Since) { // earlier gaps are not reported
			found.History.CompleteSince = q.Since
		}
		d.Coverage = coverageOf(found.History)
	case d.State == listOpen:
		found.TransactionPage, err = v.openTransactions(ctx, q.ListQuery)
	default:
		found.TransactionPage, err = v.api.Transactions(ctx, q.ListQuery)
	}
	if err != nil {
		return view{}, err
	}
	d.Pager = v.pager(number(len(found.Transactions))+" on this page, "+order, found.NextPageToken)
	for i := range found.Transactions {
		s := summarizeStatus(&found.Transactions[i])
		d.Rows = append(d.Rows, transactionRow{s, v.resolveButton(s)})
	}
	var counts map[wire.ListState]tally
	if !v.static {
		counts = v.countStates(ctx, q.ListQuery)
	}
	for _, o := range withOption(states, string(d.State)) {
		tab := stateTab{option: o}
		if n, counted := counts[wire.ListState(o.Value)]; counted {
			tab.Count = n.String()
		}
		d.States = append(d.States, tab)
	}
	return view{Title: "Transactions", Data: d}, nil
}

// openTransactions merges the lists of the three open states. It reads them in the order in which a
// transaction passes through them. If a transaction advances between reads, its latest state is kept.
func (v *pageRequest) openTransactions(ctx context.Context, q wire.ListQuery) (wire.TransactionPage, error) {
	var all []wire.Transaction
	more := false
	for _, q.State = range openStates {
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
