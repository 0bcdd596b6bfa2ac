package mysql

import (
	"bytes"
	"database/sql/driver"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"math/big"
	"regexp"
	"strconv"
	"strings"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
)

// Arguments are sent as literals, not as parameters of a prepared statement. The driver has no DECIMAL
// parameter, and the server computes with a string in floating point, so balance - ? would lose digits.

// placeholder is a ? in a statement. Its position decides how an argument is written.
type placeholder struct {
	offset  int
	list    bool // it is alone in IN (…), where an array as JSON text would silently match nothing
	operand bool // it is next to an arithmetic operator, where a string would lose digits
	literal appendFunc
}

// appendFunc appends a JSON value as SQL.
type appendFunc func(b []byte, raw json.RawMessage) ([]byte, error)

func placeholderAt(ts tokens, i int) placeholder {
	operators := []string{"+", "-", "*", "/", "%", "DIV", "MOD"}
	return placeholder{
		offset:  ts[i].offset,
		literal: appendLiteral,
		list:    ts.at(i-2).is("IN") && ts.at(i-1).is("(") && ts.at(i+1).is(")"),
		operand: ts.at(i-1).is(operators...) || ts.at(i+1).is(operators...),
	}
}

// quotedDecimal matches a JSON string with a number that a DECIMAL can hold. Many clients send amounts that way.
var quotedDecimal = regexp.MustCompile(`^"-?\d{1,35}(?:\.\d{1,30})?"$`)

// bind replaces the placeholders with the arguments.
func bind(sql string, placeholders []placeholder, args []json.RawMessage) (string, error) {
	if len(args) == 0 {
		return sql, nil
	}
	b, from := make([]byte, 0, len(sql)+16*len(args)), 0
	for i, p := range placeholders {
		arg, appendArg := args[i], p.literal
		switch {
		case p.list && arg[0] == '[':
			appendArg = p.appendList
		case p.operand && quotedDecimal.Match(arg):
			arg = arg[1 : len(arg)-1]
		}
		var err error
		// The spaces keep the literal from merging with its neighbors, as in 1-? with a negative argument.
		if b, err = appendArg(append(append(b, sql[from:p.offset]...), ' '), arg); err != nil {
			return "", fmt.Errorf("args[%d]: %w", i, err)
		}
		b, from = append(b, ' '), p.offset+1
	}
	return string(append(b, sql[from:]...)), nil
}

// appendLiteral appends a JSON value as an SQL literal. An object or array becomes a string with its JSON text.
func appendLiteral(b []byte, raw json.RawMessage) ([]byte, error) {
	switch raw[0] {
	case 'n', 't', 'f': // null, true and false are also SQL
		return append(b, raw...), nil
	case '{', '[':
		return appendString(b, bytes.ToValidUTF8(raw, []byte("\uFFFD"))), nil
	case '"':
		text, err := sqlagent.Unquote(raw)
		return appendString(b, text), err
	default:
		return append(b, exactNumber(string(raw))...), nil
	}
}

// appendList appends the elements of a JSON array as the contents of IN (…).
func (p placeholder) appendList(b []byte, raw json.RawMessage) ([]byte, error) {
	var elements []json.RawMessage
	err := json.Unmarshal(raw, &elements)
	if len(elements) == 0 { // IN () is a syntax error, and NOT IN (NULL) is never true
		return append(b, "SELECT NULL FROM DUAL WHERE FALSE"...), err
	}
	for i := 0; i < len(elements) && err == nil; i++ {
		if i > 0 {
			b = append(b, ',')
		}
		b, err = p.literal(b, elements[i])
	}
	return b, err
}

// appendString appends a string literal that means the same in every sql_mode.
func appendString(b, text []byte) []byte {
	if bytes.ContainsAny(text, "\\\x00") {
		return append(hex.AppendEncode(append(b, "_utf8mb4 X'"...), text), '\'')
	}
	return append(append(append(b, '\''), bytes.ReplaceAll(text, []byte("'"), []byte("''"))...), '\'')
}

// The limits of DECIMAL on both servers.
const (
	maxDecimalDigits = 65
	maxDecimalScale  = 30
)

// exactNumber writes a JSON number without its exponent if a DECIMAL can hold it. JSON encoders choose an exponent
// for very small and very large numbers, but in SQL an exponent makes the number a DOUBLE.
func exactNumber(number string) string {
	at := strings.IndexAny(number, "eE")
	if at < 0 {
		return number
	}
	exponent, err := strconv.Atoi(number[at+1:])
	if err != nil || exponent > maxDecimalDigits || exponent < -maxDecimalDigits || at > 2*maxDecimalDigits {
		return number
	}
	value, ok := new(big.Rat).SetString(number)
	if !ok {
		return number
	}
	scale, _ := value.FloatPrec() // always exact, because the denominator is a power of ten
	plain := value.FloatString(scale)
	if digits := len(strings.TrimPrefix(plain, "-")) - min(scale, 1); scale > maxDecimalScale || digits > maxDecimalDigits {
		return number
	}
	return plain
}

// encodeValue encodes a value of the given column type as JSON. Numbers and JSON keep their type, and binary data
// becomes a hexadecimal string. Everything else becomes a string with the server's text.
func encodeValue(columnType string, value driver.Value) []byte {
	switch v := value.(type) {
	case nil:
		return []byte("null")
	case float32:
		return strconv.AppendFloat(nil, float64(v), 'g', -1, 32)
	case float64:
		if encoded, err := json.Marshal(v); err == nil {
			return encoded
		}
		return sqlagent.Quote(fmt.Sprint(v))
	case []byte:
		return encodeBytes(columnType, v)
	default: // integers
		return fmt.Append(nil, v)
	}
}

// isAmbiguousBit reports whether a BIT value could be either bits or decimal digits. Both servers send a BIT column
// as bits, but some expressions over it, such as MAX and COALESCE, as digits with the same column type.
func isAmbiguousBit(columnType string, value driver.Value) bool {
	v, ok := value.([]byte)
	return ok && columnType == "BIT" && len(bytes.Trim(v, "0123456789")) == 0
}

func encodeBytes(columnType string, v []byte) []byte {
	switch columnType {
	case "DECIMAL", "UNSIGNED BIGINT":
		for len(v) > 1 && v[0] == '0' && isDigit(v[1]) { // ZEROFILL; JSON allows no leading zeros
			v = v[1:]
		}
		fallthrough
	case "JSON":
		if json.Valid(v) {
			return v
		}
	case "BIT":
		return new(big.Int).SetBytes(v).Append(nil, 10)
	case "BINARY", "VARBINARY", "TINYBLOB", "BLOB", "MEDIUMBLOB", "LONGBLOB", "GEOMETRY", "VECTOR":
		return append(hex.AppendEncode([]byte{'"'}, v), '"')
	}
	return sqlagent.Quote(string(v))
}

func isDigit(c byte) bool { return c >= '0' && c <= '9' }
