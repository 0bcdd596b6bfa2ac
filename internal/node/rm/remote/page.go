package remote

import (
	"bytes"
	"encoding/json"
	"regexp"
	"strings"
)

// pageStart matches the beginning of an HTML document, after any XML declaration and comments.
// Other XML, and a lone fragment such as <p>B-1</p>, may well be a result.
var pageStart = regexp.MustCompile(`(?is)^(<\?xml[^>]*>\s*|<!--.*?-->\s*)*<(!doctype\s+html|html|head|body|title|meta|script|h1)[\s>]`)

// maxPageStartBytes is how much of a body is searched for pageStart.
const maxPageStartBytes = 4 << 10

// isPage reports whether a body is an HTML page, by its content or by its Content-Type. The header
// alone is not enough: PHP, Flask and Express label JSON and a plain "OK" as text/html by default.
func isPage(contentType string, body []byte) bool {
	body = bytes.TrimSpace(withoutMark(body))
	if len(body) > 0 && body[0] == '<' && pageStart.Match(body[:min(len(body), maxPageStartBytes)]) {
		return true
	}
	return labelledHTML(contentType) && markup.Match(body) && !json.Valid(body)
}

// markup matches an HTML tag.
var markup = regexp.MustCompile(`(?i)<[a-z!][^<>]*>`)

func labelledHTML(contentType string) bool {
	mediaType, _, _ := strings.Cut(contentType, ";")
	mediaType = strings.TrimSpace(mediaType)
	return strings.EqualFold(mediaType, "text/html") || strings.EqualFold(mediaType, "application/xhtml+xml")
}
