package console

import "context"

// page is served at its name, from the template of that name.
type page struct {
	name   string
	method string // of the API: the page has its rule, and its name in the audit log
	tab    string // its label in the top bar, if it is there
	under  string // else the page whose tab is marked

	read func(ctx context.Context, v *visit) (view, error)
}

// view is what a page shows.
type view struct {
	Title string
	Data  any
}

// pages are all that the console serves, tabs in their order. Their functions are in the file of their name.
var pages = []page{
	{name: "findings", method: "ListServices", tab: "Findings", read: readFindings},
}
