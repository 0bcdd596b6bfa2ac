package rabbitmq

import (
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/assent-tx/assent/internal/agent/publish"
)

// isContentType reports whether a header sets the property content-type instead of an entry in the table of headers.
func isContentType(h publish.Header) bool { return strings.EqualFold(h.Name, "Content-Type") }

// addsRoutingKeys reports whether RabbitMQ routes a message by the values of the header too.
func addsRoutingKeys(h publish.Header) bool { return h.Name == "CC" || h.Name == "BCC" }

// CheckHeader implements publish.Destination. It also rejects headers that would make the broker close the channel.
func (destination) CheckHeader(h publish.Header) error {
	value, err := fieldValue(h)
	list, isList := value.([]any)
	switch {
	case err != nil:
		return err
	case len(h.Name) > maxShortString:
		return fmt.Errorf("has a name of more than %d bytes", maxShortString)
	case h.Name == "x-death": // a queue that dead-letters the message expects its own records there
		return errors.New("is reserved for RabbitMQ")
	case addsRoutingKeys(h) && (!isList || slices.ContainsFunc(list, func(v any) bool { _, ok := v.(string); return !ok })):
		return errors.New("is reserved for further routing keys: use a list of strings")
	case h.Name == "x-stream-filter-value" && h.Kind != publish.TextHeader: // a stream closes the connection for any other type
		return errors.New("must be a string, because streams filter by it")
	case isContentType(h) && (h.Kind != publish.TextHeader || len(h.Value) > maxShortString):
		return fmt.Errorf("must be a string of at most %d bytes", maxShortString)
	}
	return nil
}

// fieldValue converts the value of a header to a type of amqp.Table.
func fieldValue(h publish.Header) (any, error) {
	switch h.Kind {
	case publish.TextHeader:
		return h.Value, nil
	case publish.JSONHeader:
		return readField(jsontext.NewDecoder(strings.NewReader(h.Value)))
	default:
		return nil, errors.New("is in headers_base64, which only Kafka accepts: use headers")
	}
}

// readField converts the next JSON value. It rejects objects, because JavaScript writes bytes as objects in JSON.
func readField(dec *jsontext.Decoder) (any, error) {
	token, err := dec.ReadToken()
	if err != nil {
		return nil, err
	}
	switch token.Kind() {
	case 'n':
		return nil, nil //nolint:nilnil // nil is AMQP's void
	case 't', 'f':
		return token.Bool(), nil
	case '"':
		return token.String(), nil
	case '0':
		return numberField(token.String())
	case '[':
		list := []any{}
		for dec.PeekKind() != ']' {
			element, err := readField(dec)
			if err != nil {
				return nil, err
			}
			list = append(list, element)
		}
		_, err := dec.ReadToken()
		return list, err
	default:
		return nil, errors.New("holds an object: use a string, a number, a boolean, null or a list")
	}
}

var errRange = errors.New("holds a number that does not fit into 64 bits: send it as a string")

// numberField converts a JSON number. An integer gets 32 bits if it fits, which is the type that Java consumers expect of a
// small number.
func numberField(text string) (any, error) {
	if strings.ContainsAny(text, ".eE") {
		f, err := strconv.ParseFloat(text, 64)
		if err != nil {
			return nil, errRange
		}
		return f, nil
	}
	n, err := strconv.ParseInt(text, 10, 64)
	switch {
	case err != nil:
		return nil, errRange
	case n >= math.MinInt32 && n <= math.MaxInt32:
		return int32(n), nil
	}
	return n, nil
}

// fieldSize returns the encoded size of a result of fieldValue, including the byte for its type.
func fieldSize(value any) int {
	switch v := value.(type) {
	case nil:
		return 1
	case bool:
		return 1 + 1
	case int32:
		return 1 + 4
	case string:
		return 1 + 4 + len(v)
	case []any:
		size := 1 + 4
		for _, element := range v {
			size += fieldSize(element)
		}
		return size
	default: // int64 and float64
		return 1 + 8
	}
}
