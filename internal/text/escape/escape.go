// Package escape escapes the characters that a terminal, log viewer or browser would interpret instead of
// display: control characters other than newline and tab, and bidirectional controls, which reorder a line.
// The escapes are those of JSON, so a JSON document keeps its value.
package escape

import (
	"bytes"
	"fmt"
	"io"
	"unicode"
	"unicode/utf8"
)

// Bytes returns p with each such character written as \uXXXX. It returns p itself if there is none.
func Bytes(p []byte) []byte {
	if !bytes.ContainsFunc(p, interpreted) {
		return p
	}
	var out []byte
	for len(p) > 0 {
		r, size := utf8.DecodeRune(p)
		if interpreted(r) {
			out = fmt.Appendf(out, `\u%04x`, r)
		} else {
			out = append(out, p[:size]...)
		}
		p = p[size:]
	}
	return out
}

func interpreted(r rune) bool {
	return r != '\n' && r != '\t' && (unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r))
}

// Writer escapes what is written to w. Each write must hold whole characters, and becomes one write to w.
func Writer(w io.Writer) io.Writer { return writer{w} }

type writer struct{ to io.Writer }

func (w writer) Write(p []byte) (int, error) {
	if _, err := w.to.Write(Bytes(p)); err != nil {
		return 0, err
	}
	return len(p), nil
}
