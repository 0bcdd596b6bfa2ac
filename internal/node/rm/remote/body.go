package remote

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"mime"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/htmlindex"
	"golang.org/x/text/encoding/unicode"

	"github.com/assent-tx/assent/internal/node/rm"
)

var errTooLarge = fmt.Errorf("the body is over the limit of %d bytes", rm.MaxResponseBytes)

// decodeBody returns the body of an action's response as valid UTF-8. With errTooLarge it returns
// the beginning of the body, and with other errors nothing.
func decodeBody(resp *response, body []byte) (text []byte, err error) {
	if len(body) == 0 {
		return nil, nil
	}
	cutOff := len(body) > rm.MaxResponseBytes
	switch coding := strings.ToLower(resp.header.Get("Content-Encoding")); coding {
	case "", "identity":
	case "gzip", "x-gzip":
		if body, err = gunzip(body); err != nil && !cutOff {
			return nil, fmt.Errorf("the body is not valid gzip: %w", err)
		}
	default:
		return nil, fmt.Errorf("the body has the unsupported Content-Encoding %.32q", coding)
	}
	text, err = toUTF8(resp.contentType, body)
	if cutOff || len(body) > rm.MaxResponseBytes {
		err = errTooLarge
	}
	return text, err
}

// gunzip decompresses at most one byte more than the limit.
func gunzip(body []byte) ([]byte, error) {
	r, err := gzip.NewReader(bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	return io.ReadAll(io.LimitReader(r, rm.MaxResponseBytes+1))
}

// toUTF8 decodes a body by its byte order mark or its declared charset. Invalid bytes become
// U+FFFD, so that an undo still gets the rest of the result.
func toUTF8(contentType string, body []byte) ([]byte, error) {
	var charset string
	if contentType != "" {
		_, params, _ := mime.ParseMediaType(contentType) // a malformed header declares nothing
		charset = params["charset"]
	}
	var from encoding.Encoding = unicode.UTF8
	switch {
	case bytes.HasPrefix(body, []byte("\xff\xfe")), bytes.HasPrefix(body, []byte("\xfe\xff")):
		from = unicode.UTF16(unicode.BigEndian, unicode.UseBOM)
	case charset != "":
		declared, err := htmlindex.Get(charset)
		if err == nil && declared != encoding.Replacement {
			from = declared
		} else if !utf8.Valid(body) || bytes.IndexByte(body, 0) >= 0 {
			return nil, fmt.Errorf("the body has the unknown charset %.32q", charset)
		}
	}
	// Servlet containers declare ISO-8859-1 by default, whatever the application writes. Real
	// ISO-8859-1 outside ASCII is almost never valid UTF-8.
	if (from == unicode.UTF8 || from == charmap.Windows1252) && utf8.Valid(body) {
		return body, nil
	}
	text, err := from.NewDecoder().Bytes(body)
	if err != nil {
		return nil, errors.New("the body is not valid in its charset")
	}
	return text, nil
}
