package input

import (
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

// TwoMeaningsError reports an ambiguous number such as 1,500, whose comma may be either a decimal or a
// thousands separator.
type TwoMeaningsError struct{ Text, Fraction, Whole string }

func (e *TwoMeaningsError) Error() string {
	return fmt.Sprintf("%s can mean %s or %s: use one of these", e.Text, e.Fraction, e.Whole)
}

// Number returns the number at the start of s in Go syntax, and the text after it: "0,5 MiB" yields 0.5 and
// "MiB", and "20 000" yields 20000. A single point is a decimal point, as in Go. A single comma before three
// digits is ambiguous and is an error.
func Number(s string) (number, rest string, err error) {
	s = Value(s)
	end := 0
	for i, r := range s {
		next := i + utf8.RuneLen(r)
		if !startsWithDigit(s[i:]) && !(isSeparator(r) && (i > 0 || r == '.') && startsWithDigit(s[next:])) {
			break
		}
		end = next
	}
	if end == 0 {
		return "", s, fmt.Errorf("%.60q does not begin with a number", s)
	}
	number, rest = strings.ReplaceAll(s[:end], "_", ""), strings.TrimFunc(s[end:], isInvisible)
	whole, fraction := number, ""
	if i := strings.LastIndexAny(number, ".,"); i >= 0 {
		before := number[:i]
		single := !strings.ContainsAny(before, ".,")
		switch {
		case single && number[i] == ',' && len(number)-i == 4 && i <= 3 && number[0] != '0':
			return "", rest, &TwoMeaningsError{number, before + "." + number[i+1:], before + number[i+1:]}
		case single, !strings.Contains(before, number[i:i+1]):
			whole, fraction = before, "."+number[i+1:]
		}
	}
	groups := strings.FieldsFunc(whole, func(r rune) bool { return r < '0' || r > '9' })
	for i, g := range groups {
		if len(groups) > 1 && (len(g) > 3 || i > 0 && len(g) < 3) {
			return "", rest, fmt.Errorf("%q is not a number: write its digits without separators, and with a point before the fraction", number)
		}
	}
	if len(groups) == 0 {
		groups = []string{"0"}
	}
	return strings.Join(groups, "") + fraction, rest, nil
}

func startsWithDigit(s string) bool { return s != "" && s[0] >= '0' && s[0] <= '9' }

// isSeparator reports whether r can be a digit group separator or a decimal separator.
func isSeparator(r rune) bool { return strings.ContainsRune(".,_'’", r) || unicode.IsSpace(r) }

// Integer normalizes a whole number for strconv.ParseInt with base 0. A leading zero does not mean octal, and
// a comma is a thousands separator.
func Integer(s string) (string, error) {
	s = Value(s)
	if len(s) > 1 && s[0] == '0' && unicode.IsLetter(rune(s[1])) {
		return s, nil // 0x1f and the like
	}
	digits, negative := strings.CutPrefix(strings.TrimPrefix(s, "+"), "-")
	number, rest, err := Number(digits)
	if two, ok := errors.AsType[*TwoMeaningsError](err); ok {
		number, err = two.Whole, nil
	}
	if err != nil || rest != "" || strings.Contains(number, ".") {
		return "", fmt.Errorf("%.60q is not a whole number: use only digits", s)
	}
	last := len(number) - 1
	number = strings.TrimLeft(number[:last], "0") + number[last:]
	if negative {
		number = "-" + number
	}
	return number, nil
}

// Float accepts what strconv.ParseFloat does, and the separators that Number does: "0,5", "20 000".
func Float(s string) (float64, error) {
	if f, err := strconv.ParseFloat(Value(s), 64); err == nil {
		return f, nil
	}
	number, rest, err := Number(s)
	switch {
	case err != nil:
		return 0, err
	case rest != "":
		return 0, fmt.Errorf("%.60q is not a number: write it without a unit", s)
	}
	return strconv.ParseFloat(number, 64)
}

// units maps unit names to durations, including names that Go does not accept. A day is always 24 hours.
var units = map[string]time.Duration{
	"ns": time.Nanosecond, "us": time.Microsecond, "µs": time.Microsecond, "μs": time.Microsecond,
	"ms": time.Millisecond, "msec": time.Millisecond, "millisecond": time.Millisecond,
	"s": time.Second, "sec": time.Second, "second": time.Second,
	"m": time.Minute, "min": time.Minute, "minute": time.Minute,
	"h": time.Hour, "hr": time.Hour, "hour": time.Hour,
	"d": 24 * time.Hour, "day": 24 * time.Hour, "w": 7 * 24 * time.Hour, "week": 7 * 24 * time.Hour,
}

// Duration accepts what time.ParseDuration does, and informal forms such as "1,5 s", "10 min" and "7 days".
func Duration(s string) (time.Duration, error) {
	s = Value(s)
	if d, err := time.ParseDuration(s); err == nil {
		return d, nil
	}
	bad := func(why string) (time.Duration, error) {
		return 0, fmt.Errorf("%.60q is not a valid duration%s: use a number and a unit, such as 250ms, 1.5s, 10m or 7d", s, why)
	}
	if s == "" {
		return bad("")
	}
	var total time.Duration
	for rest := s; rest != ""; {
		number, suffix, err := Number(rest)
		var two *TwoMeaningsError
		switch {
		case errors.As(err, &two):
			return 0, fmt.Errorf("duration %.60q: %w", s, err)
		case err != nil:
			return bad("")
		}
		end := len(suffix)
		if i := strings.IndexFunc(suffix, func(r rune) bool { return !unicode.IsLetter(r) }); i >= 0 {
			end = i
		}
		unit := unitOf(suffix[:end])
		amount, err := strconv.ParseFloat(number, 64)
		switch {
		case end == 0:
			return bad(", because a unit is missing")
		case unit == 0 || err != nil:
			return bad("")
		case amount*float64(unit)+float64(total) >= 1<<62:
			return bad(", because it is too long")
		}
		total += time.Duration(math.Round(amount * float64(unit)))
		rest = strings.TrimFunc(suffix[end:], isInvisible)
	}
	return total, nil
}

// unitOf returns the duration of a unit, or 0 if it is unknown. "M" is rejected because it may mean a month.
func unitOf(name string) time.Duration {
	if name == "M" {
		return 0
	}
	name = strings.ToLower(name)
	if unit := units[name]; unit != 0 || len(name) < 3 {
		return unit
	}
	return units[strings.TrimSuffix(name, "s")]
}
