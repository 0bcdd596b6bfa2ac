package txn

import (
	"fmt"
	"slices"
)

// From LevelTags on, a record may have a tail of tagged fields, so that a new field needs no new kind:
//
//	command = kind(1) body | (kind+tailBit)(1) length body count field+
//	field   = tag length value
//
// Tags ascend. A field with its zero value is left out, and so is an empty tail. A record that uses no new field
// thus keeps its old encoding, and can be written at its old level. The body's length lets a replica check the
// tags before it applies anything. It never skips a field, because its state would then differ from the leader's.
//
// To add a field, list its tag below, pass it to appendTail in the record's encoder, and call reader.field in its
// decoder. Forget is an example.

// tailBit is set in the first byte of a record that has a tail.
const tailBit = 0x80

// A tag identifies a field. The values are stored, and are unique among all records.
type tag uint64

const (
	tagForgetSagas tag = iota + 1
	tagBeginLocal
	tagComparedAborted
	tagAbortCode
	tagMemberZone
	tagServiceZone
	tagServiceOwnWatermark
	tagAbortPosition
	tagComparedUnknown
	tagServiceRequireOutcome
	tagServiceActionBodies
)

// tags has the record that each field belongs to, as in kindNames, and the level that it requires. Wrappers such
// as OWNED have no tail, but the wrapped record may.
var tags = map[tag]struct {
	record string
	level  uint32
}{
	tagForgetSagas:     {"FORGET", LevelTags},
	tagBeginLocal:      {"BEGIN", LevelLocalCommit},
	tagComparedAborted: {"COMPARED", LevelLocalCommit},
	tagComparedUnknown: {"COMPARED", LevelBackupExtents},
	tagAbortCode:       {"ABORT", LevelRefusalCodes},
	tagAbortPosition:   {"ABORT", LevelRefusalPositions},
	tagMemberZone:      {"PUT_MEMBER", LevelZones},

	tagServiceZone:         {"PUT_SERVICE", LevelInstanceTraits},
	tagServiceOwnWatermark: {"PUT_SERVICE", LevelInstanceTraits},

	tagServiceRequireOutcome: {"PUT_SERVICE", LevelResponseRules},
	tagServiceActionBodies:   {"PUT_SERVICE", LevelResponseRules},
}

type field struct {
	tag   tag
	value []byte
}

// A tail has the fields of one record, in the order of their tags.
type tail []field

// needs returns the lowest level at which the fields may be written.
func (t tail) needs() (level uint32) {
	for _, f := range t {
		level = max(level, tags[f.tag].level)
	}
	return level
}

// appendTail adds fields to the record dst[start:].
func appendTail(dst []byte, start int, fields tail) []byte {
	if len(fields) == 0 {
		return dst
	}
	dst[start] |= tailBit
	body := start + 1
	dst = slices.Insert(dst, body, uv(nil, uint64(len(dst)-body))...)
	dst = uv(dst, uint64(len(fields)))
	for _, f := range fields {
		dst = bin(uv(dst, uint64(f.tag)), f.value)
	}
	return dst
}

// kind starts a record. If it has a tail, kind reads that too, and confines r to the body until endRecord.
func (r *reader) kind() kind {
	first := r.byte()
	k := kind(first &^ tailBit)
	if first&tailBit == 0 || k > lastKind { // the caller rejects an unknown kind
		return kind(first)
	}
	body := r.bytes()
	r.tail = r.fields(k)
	if r.err == nil {
		r.b, r.afterTail = body, r.b
	}
	return k
}

func (r *reader) fields(k kind) (fields tail) {
	n := r.length("fields")
	if n == 0 {
		r.fail("empty tail")
	}
	for i := range n {
		f := field{tag(r.uint()), r.bytes()}
		switch spec, known := tags[f.tag]; {
		case !known || spec.level > Level:
			r.fail(fmt.Sprintf("tag %d, written by a newer version", f.tag))
		case spec.record != kindNames[k]:
			r.fail(fmt.Sprintf("tag %d in a record of kind %d", f.tag, k))
		case i > 0 && f.tag <= fields[i-1].tag:
			r.fail("tags out of order")
		}
		if r.err != nil {
			return nil
		}
		fields = append(fields, f)
	}
	return fields
}

// field calls decode if the current record has the field. Meanwhile r holds the value, which decode must consume.
func (r *reader) field(g tag, decode func()) {
	i := slices.IndexFunc(r.tail, func(f field) bool { return f.tag == g })
	if i < 0 || r.err != nil {
		return
	}
	body := r.b
	r.b = r.tail[i].value
	decode()
	r.resume(body, "a field's value")
}

// endRecord moves past the current record's tail, if it has one.
func (r *reader) endRecord() {
	if r.tail != nil {
		r.resume(r.afterTail, "a record's body")
		r.tail, r.afterTail = nil, nil
	}
}

// resume continues with rest, after the part that r was confined to.
func (r *reader) resume(rest []byte, part string) {
	if len(r.b) > 0 {
		r.fail("bytes after " + part)
	}
	if r.err == nil {
		r.b = rest
	}
}

// TailLevel returns the level that the tagged fields of an encoded command require, or 0 if it has none.
func TailLevel(command []byte) uint32 {
	r := &reader{b: command}
	r.unwrap(r.kind())
	return r.tail.needs()
}

// allowsTail fails the reader if the log has not reached the level of one of the current record's fields.
func (s *State) allowsTail(r *reader) bool {
	if needs := r.tail.needs(); needs > s.level {
		r.fail(fmt.Sprintf("a field of level %d in a log of level %d", needs, s.level))
	}
	return r.err == nil
}
