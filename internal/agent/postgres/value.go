package postgres

import (
	"bytes"
	"context"
	"encoding/hex"
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
)

// Values are exchanged in PostgreSQL's text format in both directions, and in UTF-8 regardless of the
// database's encoding.

const clientEncoding = "client_encoding"

// usesUTF8 reports whether the server says that the session's client encoding is UTF-8.
func usesUTF8(pg *pgconn.PgConn) bool {
	encoding := strings.ToUpper(strings.ReplaceAll(pg.ParameterStatus(clientEncoding), "-", ""))
	return encoding == "" || encoding == "UTF8" || encoding == "UNICODE" // a proxy may not report it
}

// checkEncoding is usesUTF8 as a statement, for use within a round trip. A function may change the encoding.
const checkEncoding = `SELECT 1 / (pg_catalog.current_setting('client_encoding') IN ('UTF8', 'UNICODE'))::int`

// dependsOnEncoding reports whether a statement or its arguments have a byte that is not ASCII.
func dependsOnEncoding(text string, args [][]byte) bool {
	notASCII := func(r rune) bool { return r > unicode.MaxASCII }
	return strings.ContainsFunc(text, notASCII) ||
		slices.ContainsFunc(args, func(arg []byte) bool { return bytes.ContainsFunc(arg, notASCII) })
}

// encodeValue encodes a value as JSON. Numbers, booleans and JSON keep their type, and numbers keep the
// server's exact digits. Everything else becomes a string with the server's text.
func encodeValue(kind uint32, v []byte) []byte {
	if v == nil {
		return []byte("null")
	}
	switch kind {
	case pgtype.BoolOID:
		if string(v) == "t" {
			return []byte("true")
		}
		return []byte("false")
	case pgtype.Int2OID, pgtype.Int4OID, pgtype.Int8OID, pgtype.Float4OID, pgtype.Float8OID, pgtype.NumericOID,
		pgtype.JSONOID, pgtype.JSONBOID:
		if json.Valid(v) { // NaN and Infinity are not valid JSON
			return v
		}
	case pgtype.TimestamptzOID: // RFC 3339 where possible
		if at, ok := rfc3339(string(v)); ok {
			return sqlagent.Quote(at)
		}
	case pgtype.ByteaOID:
		return sqlagent.Quote(hexBytes(v))
	}
	return sqlagent.Quote(string(v))
}

// rfc3339 converts a timestamptz to RFC 3339. It returns false for values that the format cannot represent:
// infinities, dates BC and dates after the year 9999.
func rfc3339(text string) (string, bool) {
	for _, layout := range []string{"2006-01-02 15:04:05-07", "2006-01-02 15:04:05-07:00", "2006-01-02 15:04:05-07:00:00"} {
		if at, err := time.Parse(layout, text); err == nil {
			at = at.Local()
			if _, offset := at.Zone(); offset%60 != 0 { // local mean time, whose offset RFC 3339 cannot express
				at = at.UTC()
			}
			return at.Format(time.RFC3339Nano), true
		}
	}
	return "", false
}

// hexBytes returns a bytea in hex format, even if bytea_output is set to escape.
func hexBytes(v []byte) string {
	if bytes.HasPrefix(v, []byte(`\x`)) {
		return string(v)
	}
	raw := make([]byte, 0, len(v))
	for i := 0; i < len(v); i++ {
		switch {
		case v[i] != '\\' || i+1 == len(v):
			raw = append(raw, v[i])
		case v[i+1] == '\\':
			raw = append(raw, '\\')
			i++
		default: // \ and three octal digits
			n, _ := strconv.ParseUint(string(v[i+1:min(i+4, len(v))]), 8, 8)
			raw = append(raw, byte(n))
			i += 3
		}
	}
	return `\x` + hex.EncodeToString(raw)
}

// arguments returns the statement's parameters in text format. A JSON array becomes a PostgreSQL array if the
// parameter has an array type, and otherwise stays JSON. Only the server knows the parameter's type, so the server
// is queried if kinds is nil.
func arguments(ctx context.Context, conn *pgx.Conn, s *sqlagent.Statement, kinds []uint32) ([][]byte, error) {
	return encodeArguments(s, func(i int) (listForm, error) {
		if kinds == nil {
			description, err := conn.PgConn().Prepare(ctx, "", s.SQL, nil)
			if err != nil {
				return asJSON, err
			}
			kinds = description.ParamOIDs
		}
		if i >= len(kinds) {
			return asJSON, nil // too many arguments; the server will report that
		}
		return formOfType(ctx, conn, kinds[i])
	})
}

// listForm is how a parameter takes a JSON array.
type listForm int

const (
	asJSON listForm = iota
	asArray
	asArrayOfJSON
)

// encodeArguments calls formOf with the index of each argument that is a JSON array.
func encodeArguments(s *sqlagent.Statement, formOf func(i int) (listForm, error)) ([][]byte, error) {
	values := make([][]byte, len(s.Args))
	for i, raw := range s.Args {
		var err error
		form := asJSON
		if isList(raw) {
			if form, err = formOf(i); err != nil {
				return nil, err
			}
		}
		if form == asJSON {
			values[i], err = argument(raw)
		} else {
			values[i], err = appendArray(nil, raw, form == asArrayOfJSON)
		}
		if err != nil {
			return nil, sqlagent.Reject(sqlagent.ClassPayload, "args[%d]: %v", i, err)
		}
	}
	return values, nil
}

func isList(raw json.RawMessage) bool { return raw[0] == '[' }

// formOfType queries the server unless the type is built in.
func formOfType(ctx context.Context, conn *pgx.Conn, kind uint32) (listForm, error) {
	if form, ok := formOfBuiltIn(conn, kind); ok {
		return form, nil
	}
	found := conn.PgConn().ExecParams(ctx, `SELECT FROM pg_catalog.pg_type WHERE oid = $1 AND typcategory = 'A'`,
		[][]byte{strconv.AppendUint(nil, uint64(kind), 10)}, nil, nil, nil).Read()
	if len(found.Rows) > 0 {
		return asArray, found.Err
	}
	return asJSON, found.Err
}

func formOfBuiltIn(conn *pgx.Conn, kind uint32) (form listForm, ok bool) {
	known, ok := conn.TypeMap().TypeForOID(kind)
	if !ok {
		return asJSON, false
	}
	switch codec, isArray := known.Codec.(*pgtype.ArrayCodec); {
	case !isArray:
		return asJSON, true
	case isJSON(codec.ElementType.OID):
		return asArrayOfJSON, true
	}
	return asArray, true
}

func isJSON(kind uint32) bool { return kind == pgtype.JSONOID || kind == pgtype.JSONBOID }

// appendArray appends a JSON array as a PostgreSQL array literal.
func appendArray(b []byte, raw json.RawMessage, ofJSON bool) ([]byte, error) {
	var elements []json.RawMessage
	if err := json.Unmarshal(raw, &elements); err != nil {
		return nil, err
	}
	b = append(b, '{')
	for i, element := range elements {
		if i > 0 {
			b = append(b, ',')
		}
		text := []byte(element)
		switch {
		case element[0] == 'n':
			b = append(b, "NULL"...)
			continue
		case ofJSON: // keep any JSON element as written
		case element[0] == '[':
			var err error
			if b, err = appendArray(b, element, false); err != nil {
				return nil, err
			}
			continue
		default:
			var err error
			if text, err = argument(element); err != nil {
				return nil, err
			}
		}
		b = append(b, '"')
		for _, c := range text {
			if c == '"' || c == '\\' {
				b = append(b, '\\')
			}
			b = append(b, c)
		}
		b = append(b, '"')
	}
	return append(b, '}'), nil
}
