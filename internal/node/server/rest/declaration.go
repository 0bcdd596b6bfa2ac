package rest

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
)

// Declaration describes the parameters of an operation, and the locks that follow from them.
type Declaration struct {
	Params map[string]string `json:"params,omitempty"`
	Locks  []LockTemplate    `json:"locks,omitempty"`
	Writes bool              `json:"writes,omitzero"`
}

// LockTemplate is a lock whose key may contain {parameter}.
type LockTemplate LockBody

// UnmarshalJSONFrom accepts a plain string as the key of an exclusive lock.
func (l *LockTemplate) UnmarshalJSONFrom(dec *jsontext.Decoder) error {
	if dec.PeekKind() == '"' {
		return json.UnmarshalDecode(dec, &l.Key)
	}
	return json.UnmarshalDecode(dec, (*LockBody)(l))
}
