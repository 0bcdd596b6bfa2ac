package console

import (
	"context"
	"net/url"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// urlsOf returns pointers to the HTTP and gRPC URLs in a registration, so that the caller can rewrite them.
func urlsOf(s *wire.ServiceSpec) []*string {
	s.Actions = slices.Clone(s.Actions) // the slice may be shared with other readers
	return slices.DeleteFunc(s.URLs(), func(u *string) bool { return originOf(*u) == "" })
}

// originOf returns the scheme and host of a URL, such as http://10.0.0.9:7081. It returns "" if text is
// not an HTTP or gRPC URL, or if it contains credentials.
func originOf(text string) string {
	u, err := url.Parse(text)
	if err != nil || u.Host == "" || u.User != nil || u.Scheme != "http" && u.Scheme != "https" && !wire.IsGRPC(u.Scheme) {
		return ""
	}
	scheme, rest, _ := strings.Cut(text, "://")
	return scheme + "://" + rest[:strings.IndexAny(rest+"/", "/?#")]
}

// originsOf returns the distinct origins of a service's URLs. If it has several instances, they are those of one.
func originsOf(s *wire.Service) (origins []string) {
	for _, u := range s.URLs() {
		if origin := originOf(*u); origin != "" && !slices.Contains(origins, origin) {
			origins = append(origins, origin)
		}
	}
	return origins
}

// addressOf says in a few words where a service is called.
func addressOf(s *wire.Service) string {
	origins := originsOf(s)
	switch {
	case len(origins) == 0:
		return ""
	case len(origins) > 1 || len(s.Instances) > 1:
		return origins[0] + " and others"
	}
	return origins[0]
}

func previewAddress(ctx context.Context, v *pageRequest) (view, error) {
	s, err := v.formService(ctx)
	if err != nil {
		return view{}, err
	}
	title := "Change the address of " + s.Name
	if s.OnlyNamedInstances() {
		return view{Title: title, Data: &form{
			Lead:  "Each instance of " + s.Name + " registers its own address. Restart it with the new one.",
			First: markup(`<a href="%s">See its instances</a>`, link("service", "service", s.Name)),
		}}, nil
	}
	f := &form{
		Lead: "Use this for a service that has moved with its data. " +
			"An instance that starts empty cannot finish the branches that the old one prepared.",
		Button: "Change address",
	}
	var urls []string
	for _, u := range urlsOf(&s.ServiceSpec) {
		urls = append(urls, *u)
	}
	for _, origin := range originsOf(&s) {
		f.Fields = append(f.Fields, field{Name: origin, Label: "New address to replace " + origin, Value: origin})
	}
	if len(urls) == 0 {
		return nothingToDo(title, "%s runs inside the nodes, so it has no address.", s.Name)
	}
	if to := v.Query.Get("to"); to != "" && len(f.Fields) == 1 {
		f.Fields[0].Value = to
	}
	f.add(countedEffect(len(urls), "URL gets", "URLs get", "the new address. Paths do not change.").listing(urls, asCode))
	f.add(countedEffect(s.OpenTransactions, "open transaction continues", "open transactions continue", "there."))
	return view{Title: title, Data: f}, nil
}

func changeAddress(ctx context.Context, v *pageRequest) (flash, error) {
	s, err := v.formService(ctx)
	if err != nil {
		return flash{}, err
	}
	if s.OnlyNamedInstances() { // the registration would add a nameless instance, which never expires
		return flash{}, reason.New(reason.InvalidField, "restart the instances with their new addresses",
			"each instance of %s registers its own address", s.Name)
	}
	var t flash
	for _, u := range urlsOf(&s.ServiceSpec) {
		from := originOf(*u)
		if !v.posted(from) {
			return t, reason.New(reason.InvalidField, "check whether that address is already correct", "the address has since changed to %s", from)
		}
		to := strings.TrimSuffix(v.Typed(from), "/")
		if to == "" || originOf(to) != to {
			return t, reason.New(reason.InvalidURL, "use the form "+from+", without a path", "%.100q is not a valid address", to)
		}
		if to != from {
			*u = to + strings.TrimPrefix(*u, from)
			undo := link("address", "service", s.Name, "generation", s.Generation, "to", from, "back", v.Back())
			t = flash{Text: s.Name + " now has the address " + to + ".", Undo: undo}
		}
	}
	if t.Text == "" {
		return t, reason.New(reason.InvalidURL, "enter the new one", "the service already has this address")
	}
	_, err = v.api.PutService(ctx, s.ServiceSpec)
	return t, err
}
