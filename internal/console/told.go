package console

import (
	"encoding/json"
	"fmt"
	"net/url"
)

// told is what came of an action. A cookie takes it to the next page, which any node may serve.
type told struct {
	Text, More string
	Said       string // a service's own words
	Grave      bool
	Undo       string // the form that puts back what was

	Failures []failure `json:"-"` // these need a page of their own
}

const (
	toldCookie = "told"
	// RefreshHeader marks the script's requests, which must not take what another tab is to be told.
	RefreshHeader = "Assent-Refresh"
)

func (v *visit) tell(t told) error {
	t.Said = fmt.Sprintf("%.250s", t.Said)
	text, err := json.Marshal(t)
	if err != nil {
		return fmt.Errorf("encode the result of an action: %w", err)
	}
	if len(url.QueryEscape(string(text))) > maxCookieBytes && t.More+t.Said+t.Undo != "" {
		return v.tell(told{Text: t.Text, Grave: t.Grave})
	}
	v.setCookie(toldCookie, string(text))
	Redirect(v.w, v.Back())
	return nil
}

func (v *visit) takeTold() *told {
	var t told
	if v.r.Header.Get(RefreshHeader) != "" || json.Unmarshal([]byte(v.cookie(toldCookie)), &t) != nil {
		return nil
	}
	v.setCookie(toldCookie, "")
	t.Undo = v.ownPage(t.Undo)
	return &t
}
