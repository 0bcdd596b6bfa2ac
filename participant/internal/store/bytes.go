package store

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"strings"
)

// PostgreSQL sends a bytea as text in the form that the setting bytea_output selects, and some drivers read only one
// form. The session may be the application's, so its settings must stay as they are. Statements therefore encode such
// columns in hex themselves.

// hexPrefix marks an encoded column. The columns hold JSON arrays, so no raw value begins with it.
const hexPrefix = "hex:"

// SelectAsHex makes PostgreSQL's statements encode each binary column that they return.
func (q *Queries) SelectAsHex() {
	encode := func(query *string, columns ...string) {
		for _, column := range columns {
			*query = strings.Replace(*query, column, `'`+hexPrefix+`' || encode(`+column+`, 'hex')`, 1)
		}
	}
	encode(&q.Read, "operations", "results")
	encode(&q.Lock, "operations", "results")
	encode(&q.Finish, "operations")
	encode(&q.InDoubt, recordHead)
}

// Bytes receives a binary column of an outcome row, whether or not SelectAsHex has encoded it. It is nil for NULL.
type Bytes []byte

// Scan implements sql.Scanner.
func (b *Bytes) Scan(column any) (err error) {
	switch value := column.(type) {
	case nil:
		*b = nil
	case string:
		*b = Bytes(value)
	case []byte:
		*b = bytes.Clone(value) // the driver reuses its buffer
	default:
		return fmt.Errorf("a binary column has the type %T", column)
	}
	if digits, encoded := bytes.CutPrefix(*b, []byte(hexPrefix)); encoded {
		*b, err = hex.AppendDecode(nil, digits)
	}
	return err
}
