package rest

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
	"io"
)

// encodeOptions pass text from participants and operators through unchanged, so that an invalid byte in
// it cannot make a whole response fail.
var encodeOptions = json.JoinOptions(jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true),
	jsontext.PreserveRawStrings(true), json.Deterministic(true))

// Encode returns the JSON of a request or a response.
func Encode(v any) ([]byte, error) { return json.Marshal(v, encodeOptions) }

// EncodeTo writes what Encode returns.
func EncodeTo(w io.Writer, v any) error { return json.MarshalWrite(w, v, encodeOptions) }

// DecodeResponse decodes the output of Encode, ignoring fields that this version does not know.
func DecodeResponse(b []byte, v any) error { return json.Unmarshal(b, v, encodeOptions) }
