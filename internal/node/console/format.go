package console

import (
	"fmt"
	"html/template"
	"net/url"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

// templateFuncs are available to all templates. Helpers that depend on the current time or on the viewer are
// methods of pageRequest instead.
var templateFuncs = template.FuncMap{
	"capital":    capitalize,
	"clock":      timeOfDay,
	"count":      count,
	"date":       dateAndTime,
	"id":         idLink,
	"labelPairs": labelPairs,
	"link":       link,
	"listOf":     listURL,
	"number":     number,
	"plural":     plural,
	"unbroken":   unbroken,
	"span":       formatDuration,
}

// link returns the relative URL of a page. pairs holds alternating query parameter names and values.
// Parameters with empty values are omitted.
func link(name string, pairs ...any) string {
	query := url.Values{}
	for i := 0; i+1 < len(pairs); i += 2 {
		if value := fmt.Sprint(pairs[i+1]); value != "" {
			query.Set(fmt.Sprint(pairs[i]), value)
		}
	}
	return (&url.URL{Path: name, RawQuery: query.Encode()}).String()
}

// markup is like fmt.Sprintf, but HTML-escapes its arguments. The format itself is not escaped.
func markup(format string, texts ...string) template.HTML {
	escaped := make([]any, len(texts))
	for i, text := range texts {
		escaped[i] = template.HTMLEscapeString(text)
	}
	return template.HTML(fmt.Sprintf(format, escaped...))
}

// unbroken renders text so that lines do not break at the hyphens of names and flags.
func unbroken(text string) (html template.HTML) {
	for i, word := range strings.Split(text, " ") {
		if i > 0 {
			html += " "
		}
		if strings.Contains(word, "-") {
			html += markup(`<span class="name">%s</span>`, word)
		} else {
			html += markup("%s", word)
		}
	}
	return html
}

// idLink renders a link to a transaction. It displays only the end of the id, because ids created in the same
// minute share a prefix. Copying the text yields the full id.
func idLink(id string) template.HTML {
	cut := max(len(id)-8, 0)
	return markup(`<a class="id" href="%s" title="%s"><i>%s</i>%s</a>`, link("transaction", "id", id), id, id[:cut], id[cut:])
}

// timeTag renders text as a <time> element whose tooltip is the exact time. It renders the zero time as "-".
func timeTag(t time.Time, text string) template.HTML {
	if t.IsZero() {
		return "-"
	}
	return markup(`<time datetime="%s" title="%s">%s</time>`, t.UTC().Format(time.RFC3339), t.UTC().Format("Mon 2 Jan 15:04:05 MST"), text)
}

// Times are shown in UTC, so that they are the same for every viewer.
const (
	clockLayout = "15:04:05 MST"
	dateLayout  = time.DateOnly + " " + clockLayout
)

// timeOfDay renders the time of day, such as "03:12:41 UTC".
func timeOfDay(t time.Time) template.HTML { return timeTag(t, t.UTC().Format(clockLayout)) }

// dateAndTime renders a time with its date, such as "2026-03-14 03:12:41 UTC".
func dateAndTime(t time.Time) template.HTML { return timeTag(t, t.UTC().Format(dateLayout)) }

// formatDuration formats a duration in a single unit, or in hours and minutes if it is between an hour and two days.
func formatDuration(d time.Duration) string {
	switch {
	case d < time.Second:
		return fmt.Sprintf("%d\u00a0ms", max(d.Milliseconds(), 0))
	case d < time.Minute:
		return fmt.Sprintf("%d\u00a0s", d/time.Second)
	case d < time.Hour:
		return fmt.Sprintf("%d\u00a0min", d/time.Minute)
	case d < 48*time.Hour:
		return fmt.Sprintf("%d\u00a0h %d\u00a0min", d/time.Hour, d%time.Hour/time.Minute)
	}
	return fmt.Sprintf("%d\u00a0days", d/(24*time.Hour))
}

// number formats an integer of any type with thousands separators, such as "1,204".
func number(n any) string {
	text := fmt.Sprint(n)
	for at := len(text) - 3; at > 0 && text[at-1] != '-'; at -= 3 {
		text = text[:at] + "," + text[at:]
	}
	return text
}

// count formats a number with its noun, such as "1 branch" or "1,204 branches".
func count(n any, one, many string) string { return number(n) + " " + plural(n, one, many) }

func plural(n any, one, many string) string {
	if number(n) == "1" {
		return one
	}
	return many
}

func capitalize(text string) string {
	if text == "" {
		return ""
	}
	first, size := utf8.DecodeRuneInString(text)
	return string(unicode.ToUpper(first)) + text[size:]
}
