// Package verbatim encodes JSON without changing the strings in users' payloads and results.
package verbatim

import (
	jsonv1 "encoding/json"
	"encoding/json/jsontext"
	"encoding/json/v2"
)

var options = json.JoinOptions(jsonv1.DefaultOptionsV1(), jsontext.EscapeForHTML(false), jsontext.EscapeForJS(false))

// JSON is like Marshal of encoding/json, but does not escape "<", ">", "&", U+2028 and U+2029. Marshal expands each to six
// bytes, even inside a RawMessage. That could break a signature or a digest of the payload, or exceed a size limit.
func JSON(v any) ([]byte, error) { return json.Marshal(v, options) }
