package remote

import (
	"encoding/json"
	"strings"

	"github.com/assent-tx/assent/internal/node/rm"
)

// maxDroppedBytes limits the value of rm.DroppedFieldsHeader.
const maxDroppedBytes = 1024

// readDecline reads the body of a 421, and reports whether the participant has declined the payload. Any other 421 means
// that the call was misdirected.
func readDecline(body []byte) (unknown []string, declined bool) {
	var decline struct {
		Unknown []string `json:"unknown_fields"`
	}
	if json.Unmarshal(body, &decline) != nil || decline.Unknown == nil {
		return nil, false
	}
	return fieldTokens(decline.Unknown, rm.MaxUnknownFields), true
}

// readFieldHeaders reads what the response to a successful do says about the payload's fields.
func readFieldHeaders(resp *response, r *rm.Result) {
	r.Checked = resp.checked
	if resp.dropped != "" {
		listed := strings.Split(resp.dropped[:min(len(resp.dropped), maxDroppedBytes)], ",")
		r.DroppedFields = fieldTokens(listed, len(listed))
		// With an incomplete list, the undo would wait for a field that was dropped.
		r.Checked = r.Checked && len(resp.dropped) <= maxDroppedBytes && len(r.DroppedFields) == len(listed)
	}
}

// fieldTokens returns the first valid tokens of a list.
func fieldTokens(list []string, limit int) (tokens []string) {
	for _, token := range list {
		if token = strings.TrimSpace(token); rm.IsFieldToken(token) && len(tokens) < limit {
			tokens = append(tokens, token)
		}
	}
	return tokens
}
