// Package txnid defines the id of a transaction, which is a UUIDv7 (RFC 9562).
//
// The 48-bit millisecond timestamp orders an id relative to the watermark, below which ids are expired. The 12
// rand_a bits determine the transaction's home shard, so every request for an id reaches the same shard,
// regardless of its body.
package txnid

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
)

// ID is a UUIDv7 in network byte order, so a bytewise comparison orders ids by timestamp first.
type ID [16]byte

// Homes is the number of distinct values of rand_a.
const Homes = 1 << 12

// ErrInvalid is returned for text that is not a UUIDv7 in canonical form.
var ErrInvalid = errors.New("not a UUIDv7 in canonical text (36 lower-case characters, version 7, variant 10)")

// New builds an id from a Unix time in milliseconds (48 bits used) and ten random bytes.
func New(unixMs uint64, random [10]byte) ID {
	var id ID
	id[0] = byte(unixMs >> 40)
	id[1] = byte(unixMs >> 32)
	binary.BigEndian.PutUint32(id[2:6], uint32(unixMs))
	copy(id[6:], random[:])
	id[6] = 0x70 | id[6]&0x0f
	id[8] = 0x80 | id[8]&0x3f
	return id
}

// WithHome returns id with its home changed to the given shard, altering rand_a as little as possible.
func (id ID) WithHome(shard, shards uint32) ID {
	a := uint32(id[6]&0x0f)<<8 | uint32(id[7])
	a = a - a%shards + shard
	if a > 0xfff {
		a -= shards
	}
	id[6], id[7] = 0x70|byte(a>>8), byte(a)
	return id
}

// WithTimestamp returns id with its timestamp replaced.
func (id ID) WithTimestamp(unixMs uint64) ID { return New(unixMs, [10]byte(id[6:])) }

// WithHomeOf returns id changed to have the same home as other, for any number of shards.
func (id ID) WithHomeOf(other ID) ID { return id.WithHome(other.Shard(Homes), Homes) }

// ForKey returns id changed to have the home of an idempotency key: its rand_a bits are the first 12 bits of the
// key's SHA-256. SDKs implement the same rule, so it must never change.
func (id ID) ForKey(key string) ID {
	sum := sha256.Sum256([]byte(key))
	return id.WithHome(uint32(binary.BigEndian.Uint16(sum[:])>>4), Homes)
}

// Floor returns the smallest id of a millisecond. Every id with an earlier timestamp is less than it.
func Floor(unixMs uint64) ID { return New(unixMs, [10]byte{}) }

// Parse parses an id. It accepts only the canonical form, so that each id has exactly one text representation.
func Parse(s string) (ID, error) {
	var id ID
	if len(s) != 36 || s[8] != '-' || s[13] != '-' || s[18] != '-' || s[23] != '-' {
		return ID{}, ErrInvalid
	}
	at := 0
	for i := 0; i < len(s); i += 2 {
		if s[i] == '-' {
			i++
		}
		hi, ok1 := nibble(s[i])
		lo, ok2 := nibble(s[i+1])
		if !ok1 || !ok2 {
			return ID{}, ErrInvalid
		}
		id[at] = hi<<4 | lo
		at++
	}
	if id[6]>>4 != 7 || id[8]>>6 != 2 {
		return ID{}, ErrInvalid
	}
	return id, nil
}

func nibble(c byte) (byte, bool) {
	switch {
	case c >= '0' && c <= '9':
		return c - '0', true
	case c >= 'a' && c <= 'f':
		return c - 'a' + 10, true
	}
	return 0, false
}

// Append appends the canonical text to dst.
func (id ID) Append(dst []byte) []byte {
	dst = hex.AppendEncode(dst, id[0:4])
	dst = append(dst, '-')
	dst = hex.AppendEncode(dst, id[4:6])
	dst = append(dst, '-')
	dst = hex.AppendEncode(dst, id[6:8])
	dst = append(dst, '-')
	dst = hex.AppendEncode(dst, id[8:10])
	dst = append(dst, '-')
	return hex.AppendEncode(dst, id[10:])
}

// String returns the canonical text, which sorts in the same order as the ids.
func (id ID) String() string { return string(id.Append(make([]byte, 0, 36))) }

// UnixMs returns the id's timestamp in Unix milliseconds.
func (id ID) UnixMs() uint64 {
	return uint64(id[0])<<40 | uint64(id[1])<<32 | uint64(binary.BigEndian.Uint32(id[2:6]))
}

// Shard returns the id's home shard: rand_a modulo the number of shards.
func (id ID) Shard(shards uint32) uint32 {
	return (uint32(id[6]&0x0f)<<8 | uint32(id[7])) % shards
}

// Less orders ids by timestamp, then by their random bits.
func (id ID) Less(other ID) bool {
	a, b := binary.BigEndian.Uint64(id[:8]), binary.BigEndian.Uint64(other[:8])
	if a != b {
		return a < b
	}
	return binary.BigEndian.Uint64(id[8:]) < binary.BigEndian.Uint64(other[8:])
}

// IsZero reports whether the id was never set.
func (id ID) IsZero() bool { return id == ID{} }

// MarshalText returns the canonical form, or empty text for the zero id.
func (id ID) MarshalText() ([]byte, error) {
	if id.IsZero() {
		return nil, nil
	}
	return id.Append(nil), nil
}

// UnmarshalText parses the output of MarshalText.
func (id *ID) UnmarshalText(text []byte) error {
	if len(text) == 0 {
		*id = ID{}
		return nil
	}
	var err error
	*id, err = Parse(string(text))
	return err
}
