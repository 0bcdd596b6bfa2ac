package console

import (
	"encoding/json"
	"fmt"
	"net/url"
)

// flash is the result of an action, shown as a flash message on the next page. It travels in a cookie, because
// any node may serve that page.
//
// Text says "You did" only if the response shows that this request made the change. If a repeated request gets the same
// response as the first, Text states the result instead, because another operator may have come first.
type flash struct {
	Text, More   string
	ServiceError string `json:"Said"`
	Critical     bool   `json:"Grave"`
	Undo         string // URL of the form that reverts the action
	// WhileFailing names a service if the message only reports that it fails. The script removes the message once it has recovered.
	WhileFailing string `json:",omitzero"`

	Failures []bulkFailure `json:"-"` // shown on a separate page instead of being stored in the cookie
}

const (
	flashCookie = "told"
	// RefreshHeader marks the script's background requests, which must not consume a flash message that is
	// meant for another tab.
	RefreshHeader = "Assent-Refresh"
)

func (v *pageRequest) redirectWithFlash(t flash) error {
	t.ServiceError = fmt.Sprintf("%.250s", t.ServiceError)
	text, err := json.Marshal(t)
	if err != nil {
		return fmt.Errorf("encode the result of an action: %w", err)
	}
	if len(url.QueryEscape(string(text))) > maxCookieBytes && t.More+t.ServiceError+t.Undo != "" {
		return v.redirectWithFlash(flash{Text: t.Text, Critical: t.Critical})
	}
	v.setCookie(flashCookie, string(text))
	Redirect(v.w, v.Back())
	return nil
}

func (v *pageRequest) takeFlash() *flash {
	var t flash
	if v.r.Header.Get(RefreshHeader) != "" || json.Unmarshal([]byte(v.cookie(flashCookie)), &t) != nil {
		return nil
	}
	v.setCookie(flashCookie, "")
	t.Undo = v.localURL(t.Undo)
	return &t
}
