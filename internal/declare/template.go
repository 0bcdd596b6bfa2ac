package declare

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"golang.org/x/text/unicode/norm"

	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

const (
	// maxPlaceholders limits the parameters in one template. Each value has up to five spellings, and every
	// combination is locked.
	maxPlaceholders = 4
	// maxKeysOfList is the longest list that gets a key for each element. A longer one locks the keys' parent.
	maxKeysOfList = 256
	// maxKeysOfTemplate limits the combinations of spellings in the same way.
	maxKeysOfTemplate = 4 * maxKeysOfList
)

// template is a lock key with parameters. It has no segments if it locks the whole service.
type template struct {
	segments [][]piece
	mode     wire.LockMode
}

// piece is literal text if param is negative, and otherwise the index of a parameter.
type piece struct {
	text  string
	param int
}

func parseTemplate(l wire.DeclaredLock, params []param) (template, error) {
	t := template{mode: l.Mode}
	if l.Key == wire.WholeService {
		return t, nil
	}
	var sample []string // the key with a value in each place
	placeholders, lists := 0, 0
	for segment := range strings.SplitSeq(l.Key, "/") {
		var pieces []piece
		text := ""
		for segment != "" {
			literal, rest, opened := strings.Cut(segment, "{")
			name, rest, closed := strings.Cut(rest, "}")
			if opened != closed || strings.Contains(literal, "}") {
				return t, errors.New("its braces do not match")
			}
			pieces, text, segment = append(pieces, piece{literal, -1}), text+literal, rest
			if !opened {
				break
			}
			i := slices.IndexFunc(params, func(p param) bool { return p.name == name })
			if i < 0 {
				return t, fmt.Errorf(`%.80q is not in "params"`, name)
			}
			if params[i].Optional {
				return t, fmt.Errorf("%q is optional, but a parameter that a lock uses must be required", name)
			}
			placeholders++
			if params[i].List {
				lists++
			}
			pieces, text = append(pieces, piece{param: i}), text+"x"
		}
		t.segments, sample = append(t.segments, pieces), append(sample, text)
	}
	var bad *lock.KeyError
	switch {
	case placeholders > maxPlaceholders:
		return t, fmt.Errorf("it has more than %d parameters", maxPlaceholders)
	case lists > 1:
		return t, errors.New("it has more than one list; give each its own lock")
	case len(l.Key) > 2*lock.MaxKeyBytes:
		return t, lock.ErrKeyTooLong
	case errors.As(lock.CheckKey(strings.Join(sample, "/")), &bad):
		return t, bad.Err
	case lock.Visible(l.Key) != l.Key:
		return t, errors.New("it has invisible characters, or white space around a segment")
	case slices.ContainsFunc(sample, isForeignPlaceholder):
		return t, errors.New("it looks like a placeholder of another syntax")
	}
	return t, nil
}

// isForeignPlaceholder reports whether a segment is something like :id or <id>, which would be locked literally.
func isForeignPlaceholder(segment string) bool {
	return strings.ContainsRune(":$<%", rune(segment[0])) || segment == "*"
}

// appendLocks appends the template's locks. values has the parsed elements of each parameter, by index.
func (t *template) appendLocks(dst []wire.DeclaredLock, values [][]spellings) []wire.DeclaredLock {
	keys, mode := []string{""}, t.mode
	for _, pieces := range t.segments {
		if tooManyKeys(len(keys), pieces, values) {
			if mode == wire.Commute { // the promise holds for the keys, not for their parent
				mode = wire.Exclusive
			}
			break
		}
		segments := []string{""}
		for _, p := range pieces {
			if p.param < 0 {
				segments = product(segments, "", []string{p.text})
			} else {
				segments = product(segments, "", slices.Concat(values[p.param]...))
			}
		}
		for i := range segments {
			segments[i] = asSegment(segments[i])
		}
		keys = product(keys, "/", segments)
	}
	for _, key := range keys {
		if key == "" {
			return append(dst, wire.DeclaredLock{Key: wire.WholeService, Mode: mode})
		}
		dst = append(dst, wire.DeclaredLock{Key: key[1:], Mode: mode})
	}
	return dst
}

// tooManyKeys reports whether a segment must be left out, so that its parents are locked instead.
func tooManyKeys(parents int, pieces []piece, values [][]spellings) bool {
	keys := parents
	for _, p := range pieces {
		if p.param < 0 {
			continue
		}
		if len(values[p.param]) > maxKeysOfList {
			return true
		}
		n := 0
		for _, element := range values[p.param] {
			n += len(element)
		}
		keys *= n
	}
	return keys > maxKeysOfTemplate
}

// product returns every head joined with every tail. It may modify heads.
func product(heads []string, separator string, tails []string) []string {
	if len(tails) == 1 {
		for i := range heads {
			heads[i] += separator + tails[0]
		}
		return heads
	}
	all := make([]string, 0, len(heads)*len(tails))
	for _, head := range heads {
		for _, tail := range tails {
			all = append(all, head+separator+tail)
		}
	}
	return all
}

// asSegment returns text as exactly one segment of a key. Text that cannot be one is hashed. A collision only
// locks too much.
func asSegment(text string) string {
	if text != "" && text != "." && text != ".." && len(text) <= lock.MaxKeyBytes &&
		!strings.ContainsFunc(text, func(r rune) bool { return r == '/' || unicode.IsControl(r) }) {
		return norm.NFC.String(text)
	}
	sum := sha256.Sum256([]byte(text))
	return "#" + hex.EncodeToString(sum[:8])
}
