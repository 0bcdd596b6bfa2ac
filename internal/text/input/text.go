package input

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"unicode/utf16"
	"unicode/utf8"
)

const bom = "\ufeff" // the byte-order mark in UTF-8

// ReadFile reads a file of at most limit bytes and normalizes it with Text. The name may be in any form that
// Path accepts, but a file with the literal name takes precedence.
func ReadFile(name string, limit int64) ([]byte, error) {
	f, err := open(name)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }() // opened read-only
	return textOf(f, name, limit)
}

// ReadBinary is like ReadFile, but returns the file's bytes unchanged.
func ReadBinary(name string, limit int64) ([]byte, error) {
	f, err := open(name)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }() // opened read-only
	data, err := io.ReadAll(io.LimitReader(f, limit+1))
	if int64(len(data)) > limit {
		return nil, fmt.Errorf("%s has more than %d bytes", name, limit)
	}
	return data, err
}

func open(name string) (*os.File, error) {
	f, err := os.Open(name)
	if errors.Is(err, fs.ErrNotExist) {
		normalized, pathErr := Path(name)
		if pathErr != nil {
			return nil, pathErr
		}
		if normalized != name {
			f, err = os.Open(normalized)
		}
	}
	var failed *fs.PathError
	switch {
	case errors.As(err, &failed): // the name may be a misplaced DSN
		return nil, fmt.Errorf("open %s: %w", Masked(failed.Path), failed.Err)
	case err != nil:
		return nil, err
	}
	return f, nil
}

func textOf(f io.Reader, name string, limit int64) ([]byte, error) {
	raw, err := io.ReadAll(io.LimitReader(f, limit+1))
	switch {
	case err != nil:
		return nil, err
	case int64(len(raw)) > limit:
		return nil, fmt.Errorf("%s is larger than %d bytes: is it the right file?", Masked(name), limit)
	}
	text, err := Text(raw)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return text, nil
}

// Text decodes the contents of a file and normalizes its line endings to "\n". The input may be UTF-16, have
// Windows or classic Mac line endings, and have a byte-order mark at the start of any line, as concatenated
// files do. Bytes from a legacy code page are kept, because they may be in a comment.
func Text(raw []byte) ([]byte, error) {
	text, err := decodeText(raw)
	if err != nil {
		return nil, err
	}
	if bytes.IndexByte(text, '\r') >= 0 {
		text = bytes.ReplaceAll(text, []byte("\r\n"), []byte("\n"))
		text = bytes.ReplaceAll(text, []byte("\r"), []byte("\n"))
	}
	text = bytes.TrimPrefix(text, []byte(bom))
	return bytes.ReplaceAll(text, []byte("\n"+bom), []byte("\n")), nil
}

func decodeText(raw []byte) ([]byte, error) {
	starts := func(b ...byte) bool { return bytes.HasPrefix(raw, b) }
	switch {
	case starts(0xff, 0xfe, 0, 0), starts(0, 0, 0xfe, 0xff):
		return nil, errors.New("it is UTF-32: save it as UTF-8")
	case starts(0x30, 0x80), starts(0x30, 0x81), starts(0x30, 0x82):
		return nil, errors.New("it is a DER certificate or key, not text: convert it to PEM (openssl x509 -inform der)")
	case starts(0xff, 0xfe), len(raw) > 1 && raw[0] != 0 && raw[1] == 0:
		return utf8Of(raw, binary.LittleEndian)
	case starts(0xfe, 0xff), len(raw) > 1 && raw[0] == 0 && raw[1] != 0:
		return utf8Of(raw, binary.BigEndian)
	}
	if i := bytes.IndexByte(raw, 0); i >= 0 {
		return nil, fmt.Errorf("it is not a text file: line %d contains a NUL byte", lineOf(raw, i))
	}
	return raw, nil
}

// CheckUTF8 returns an error that names the first line that is not valid UTF-8.
func CheckUTF8(text []byte) error {
	for i := 0; i < len(text); {
		r, size := utf8.DecodeRune(text[i:])
		if r == utf8.RuneError && size == 1 {
			return fmt.Errorf("line %d is not UTF-8: save the file as UTF-8, not in a code page such as Windows-1252", lineOf(text, i))
		}
		i += size
	}
	return nil
}

func lineOf(raw []byte, at int) int { return 1 + bytes.Count(raw[:at], []byte("\n")) }

func utf8Of(raw []byte, order binary.ByteOrder) ([]byte, error) {
	units := make([]uint16, len(raw)/2)
	for i := range units {
		units[i] = order.Uint16(raw[2*i:])
	}
	text := []byte(string(utf16.Decode(units)))
	if len(raw)%2 != 0 || bytes.ContainsRune(text, utf8.RuneError) || bytes.IndexByte(text, 0) >= 0 {
		return nil, errors.New("it looks like UTF-16, but is damaged: save it as UTF-8")
	}
	return text, nil
}
