package bench

import (
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/assent-tx/assent/internal/text/input"
)

// Rate is an offered load.
type Rate struct {
	Value    float64 // transactions a second, unless Relative
	Relative bool    // Value is a multiple of the measured capacity
}

const (
	maxPerSecond = 1_000_000
	maxMultiple  = 100
)

var (
	// A comma between digits may separate rates, thousands or decimals. Only "0,5" and "2,000" leave no doubt.
	commaInNumber  = regexp.MustCompile(`\d,\d`)
	decimalComma   = regexp.MustCompile(`(^|[^\d.])0,(\d)`)
	thousandsComma = regexp.MustCompile(`,000\b`)
)

// ParseRates reads a list such as "200", "100/s, 9000/min" or "0.5x,3x".
func ParseRates(text string) (rates []Rate, err error) {
	plain := decimalComma.ReplaceAllString(thousandsComma.ReplaceAllString(text, "000"), "${1}0.${2}")
	if commaInNumber.MatchString(plain) {
		return nil, fmt.Errorf("%.60q can mean one rate or several: write one like 1500 or 1.5x, and several like 100/s,200/s", text)
	}
	for _, part := range input.List(plain) {
		rate, ok := parseRate(part)
		if !ok {
			return nil, fmt.Errorf("%.60q is not a rate: use a positive number of transactions up to %d/s, or a multiple of the capacity up to %dx",
				part, maxPerSecond, maxMultiple)
		}
		rates = append(rates, rate)
	}
	if len(rates) == 0 {
		return nil, errors.New("specify a rate, such as 200/s or 3x")
	}
	return rates, nil
}

func parseRate(text string) (Rate, bool) {
	number, unit, err := input.Number(text)
	if err != nil {
		return Rate{}, false
	}
	value, err := input.Float(number)
	if err != nil || value <= 0 {
		return Rate{}, false
	}
	switch strings.ToLower(strings.Join(strings.Fields(unit), "")) {
	case "x", "×":
		return Rate{Value: value, Relative: true}, value <= maxMultiple
	case "", "/s", "/sec", "/second", "txn/s", "tps", "rps":
	case "k", "k/s":
		value *= 1000
	case "/m", "/min", "/minute":
		value /= 60
	default:
		return Rate{}, false
	}
	return Rate{Value: value}, value <= maxPerSecond
}
