package wire

import (
	"strconv"
	"strings"

	"github.com/assent-tx/assent/internal/protocol/reason"
)

// LockCursor is the position at which a page of locks ended.
type LockCursor struct {
	Path  string
	Shard uint32
}

// String returns the page token.
func (p LockCursor) String() string { return p.Path + " " + strconv.FormatUint(uint64(p.Shard), 10) }

// LockCursorOf returns the position just after a lock.
func LockCursorOf(service, key string, shard uint32) LockCursor {
	if key != "" {
		service += "/" + key
	}
	return LockCursor{service, shard}
}

// ParseLockCursor parses a page token produced by String.
func ParseLockCursor(token string) (LockCursor, *reason.Error) {
	at := strings.LastIndexByte(token, ' ') // keys may contain spaces too
	if at > 0 {
		if shard, err := strconv.ParseUint(token[at+1:], 10, 32); err == nil {
			return LockCursor{token[:at], uint32(shard)}, nil
		}
	}
	return LockCursor{}, InvalidPageToken(token)
}

// InvalidPageToken returns the error for an invalid page token.
func InvalidPageToken(token string) *reason.Error {
	return reason.New(reason.InvalidField, "use next_page_token of the previous page", "page_token %.40q is not valid for this list", token)
}

// From returns the key at which a shard's listing resumes after this position.
func (p LockCursor) From(shard uint32) string {
	if shard > p.Shard {
		return p.Path
	}
	return p.Path + "\x00" // no key contains a NUL
}
