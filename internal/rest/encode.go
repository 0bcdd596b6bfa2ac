package rest

import (
	"io"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
)

// answerOptions: what participants and operators wrote is passed on as it is, and
// no odd byte of theirs may cost an answer.
var answerOptions = json.JoinOptions(jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true), jsontext.PreserveRawStrings(true), json.Deterministic(true))

// Encode is the JSON of a request or an answer.
func Encode(v any) ([]byte, error) { return json.Marshal(v, answerOptions) }

// EncodeTo writes what Encode returns.
func EncodeTo(w io.Writer, v any) error { return json.MarshalWrite(w, v, answerOptions) }

// DecodeAnswer reads what Encode wrote, and passes over fields that this version does not know.
func DecodeAnswer(b []byte, v any) error { return json.Unmarshal(b, v, answerOptions) }
