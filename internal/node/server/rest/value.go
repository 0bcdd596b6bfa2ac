package rest

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
	"time"

	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/text/input"
)

// Duration is encoded as a Go duration ("5s", "250ms"), which every version can read, and is decoded like
// a flag, which also allows "30d". The zero value means absent; a duration of zero is Duration{Set: true}.
type Duration struct {
	time.Duration
	Set bool
}

// DurationOf returns a Duration that is present even if d is zero.
func DurationOf(d time.Duration) Duration { return Duration{Duration: d, Set: true} }

// NonZero returns a Duration that is absent if d is zero.
func NonZero(d time.Duration) Duration { return Duration{Duration: d, Set: d != 0} }

// IsZero reports whether the duration is absent.
func (d Duration) IsZero() bool { return !d.Set }

// MarshalJSONTo writes the duration as text.
func (d Duration) MarshalJSONTo(enc *jsontext.Encoder) error {
	return enc.WriteToken(jsontext.String(d.String()))
}

// UnmarshalJSONFrom accepts null as absent.
func (d *Duration) UnmarshalJSONFrom(dec *jsontext.Decoder) error {
	value, err := dec.ReadValue()
	if err != nil {
		return err
	}
	switch value.Kind() {
	case 'n':
		*d = Duration{}
		return nil
	case '"':
		var text string
		if err := json.Unmarshal(value, &text); err != nil {
			return err
		}
		parsed, err := ParseDuration(text)
		if err == nil {
			*d = parsed
		}
		return err
	}
	return reason.New(reason.InvalidDuration, durationHint, "%.40s is not a duration", value)
}

const durationHint = `use a string with a number and a unit: "250ms", "5s", "2m", "12h", "30d"`

// ParseDuration parses a duration from a header or from JSON.
func ParseDuration(text string) (Duration, error) {
	v, err := input.Duration(text)
	if err != nil {
		return Duration{}, reason.New(reason.InvalidDuration, durationHint, "%.40q is not a duration", text)
	}
	return DurationOf(v), nil
}

// Time is written in RFC 3339 with milliseconds, in UTC. The zero time is absent.
type Time struct{ time.Time }

// TimeOf wraps t for use in a response.
func TimeOf(t time.Time) Time { return Time{t} }

// MarshalJSONTo writes the time as text.
func (t Time) MarshalJSONTo(enc *jsontext.Encoder) error {
	// Package time has a fast path only for this layout, so insert the milliseconds before its Z.
	text := t.UTC().AppendFormat(append(enc.AvailableBuffer(), '"'), time.RFC3339)
	ms := t.Nanosecond() / 1e6
	return enc.WriteValue(append(text[:len(text)-1], '.', byte('0'+ms/100), byte('0'+ms/10%10), byte('0'+ms%10), 'Z', '"'))
}

// UnmarshalJSONFrom accepts any time in RFC 3339.
func (t *Time) UnmarshalJSONFrom(dec *jsontext.Decoder) error {
	return json.UnmarshalDecode(dec, &t.Time)
}
