// Package batch implements the format in which many calls to a participant travel in one HTTP request, and the
// side that serves it. Request and response are JSON lines:
//
//	{"id":1,"path":"prepare","timeout_ms":5000,"headers":{"Idempotency-Key":"…"},"body":{…}}
//	{"id":1,"status":200,"body":{"vote":"yes"}}
//
// A line stands for the request or response of a single call, so the format knows nothing about phases or
// votes. The sending side is in internal/node/rm/remote.
//
// Public packages import this package, so it depends only on the standard library.
package batch

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"mime"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// ContentType is the media type of a batch and of its response.
const ContentType = "application/x-ndjson"

// SignedAs is the Webhook-Id of a batch. Each of its calls has its own signature too.
const SignedAs = "batch"

// Limits of the format. The length of a line includes its line feed.
const (
	MaxCalls             = 256
	MaxBytes             = 512 << 10 // of a request
	MaxCallLineBytes     = 64 << 10
	MaxResponseLineBytes = 3 << 19 // fits maxResponseBytes in base64

	// maxResponseBytes is one more than the coordinator accepts, so that it notices a body that was cut.
	maxResponseBytes = 1<<20 + 1
)

// A probe tests whether responses reach the coordinator while a batch is still open. The participant responds to
// Probe with Ready, and keeps the response open for ProbeHold. Behind a proxy that buffers, Ready therefore
// takes longer than ProbeTimeout.
const (
	Probe = `{"probe":true}` + "\n"
	Ready = `{"ready":true}` + "\n"

	ProbeTimeout = 2 * time.Second
	ProbeHold    = 5 * time.Second
)

// IsContentType reports whether the value of a Content-Type header names ContentType.
func IsContentType(value string) bool {
	if value == ContentType {
		return true
	}
	mediaType, _, err := mime.ParseMediaType(value)
	return err == nil && mediaType == ContentType
}

// CallHeader reports whether a header, by its canonical name, describes one call and so travels in its line.
// All others are those of the batch. A line must not be able to replace a header that a gateway vouches for.
func CallHeader(name string) bool {
	return name == "Idempotency-Key" || name == "Traceparent" || name == "Tracestate" ||
		strings.HasPrefix(name, "Webhook-") || strings.HasPrefix(name, "Assent-")
}

// Call is a line of a request.
type Call struct {
	ID            int           // positive, and unique within the batch
	Path          string        // relative to the batch's URL; may have a query
	Timeout       time.Duration // how long the caller waits; 0 if unknown
	Names, Values []string      // the headers
	Body          []byte        // JSON without a line break
}

// bodyMember precedes the body, which is the last member of a line. No JSON string can contain it, so a receiver
// finds the exact bytes that signatures and digests cover without parsing them.
const bodyMember = `,"body":`

// Append appends the call's line, omitting the headers that are not a CallHeader.
func (c *Call) Append(dst []byte) []byte {
	dst = strconv.AppendInt(append(dst, `{"id":`...), int64(c.ID), 10)
	dst = appendString(append(dst, `,"path":`...), c.Path)
	if c.Timeout > 0 { // rounded up, so that the receiver never gives up before the caller
		dst = strconv.AppendInt(append(dst, `,"timeout_ms":`...), c.Timeout.Milliseconds()+1, 10)
	}
	dst = append(dst, `,"headers":{`...)
	for i, name := range c.Names {
		if CallHeader(name) {
			dst = appendMember(dst, name, c.Values[i])
		}
	}
	dst = append(append(dst, "}"+bodyMember...), c.Body...)
	return append(dst, "}\n"...)
}

// maxTimeout keeps a line's timeout from overflowing.
const maxTimeout = 24 * time.Hour

// parseCall parses a line, including its line feed. The result's Body aliases line and has not been validated.
// After an error, ID is still set if it could be read.
func parseCall(line []byte) (c Call, err error) {
	head, body, found := bytes.Cut(line, []byte(bodyMember))
	body, closed := bytes.CutSuffix(bytes.TrimRight(body, " \t\r\n"), []byte("}"))
	switch {
	case len(line) > MaxCallLineBytes:
		return Call{ID: LeadingID(line)}, fmt.Errorf("the line is over the limit of %d bytes", MaxCallLineBytes)
	case !bytes.HasSuffix(line, []byte("\n")):
		return Call{ID: LeadingID(line)}, errors.New("the line is truncated: it has no line feed")
	case !found || !closed:
		return Call{ID: LeadingID(line)}, errors.New(`the line is not a JSON object whose last member is "body"`)
	}
	c, plain := parsePlainHead(string(head))
	if !plain {
		if c, err = parseHead(head); err != nil {
			return Call{ID: LeadingID(line)}, fmt.Errorf("the line is not valid: %w", err)
		}
	}
	if c.ID < 1 {
		return Call{}, errors.New("id: missing or not positive")
	}
	c.Body = body[:len(body):len(body)]
	return c, nil
}

// parseHead parses the part of a line that precedes its body.
func parseHead(head []byte) (Call, error) {
	var members struct {
		ID        int               `json:"id"`
		Path      string            `json:"path"`
		TimeoutMs int64             `json:"timeout_ms"`
		Headers   map[string]string `json:"headers"`
	}
	if err := json.Unmarshal(append(head[:len(head):len(head)], '}'), &members); err != nil {
		return Call{}, err
	}
	c := Call{ID: members.ID, Path: members.Path, Timeout: timeout(members.TimeoutMs)}
	for name, value := range members.Headers { // in any order: they end up in a map
		c.Names, c.Values = append(c.Names, name), append(c.Values, value)
	}
	return c, nil
}

func timeout(ms int64) time.Duration {
	return time.Duration(min(max(ms, 0), maxTimeout.Milliseconds())) * time.Millisecond
}

// parsePlainHead is a fast path for parseHead, which would take a third of the time that a call costs its server.
// It accepts only what Append writes for a call with a timeout and nothing to escape.
func parsePlainHead(head string) (c Call, ok bool) {
	s := scanner{rest: head, ok: true}
	c.ID = int(s.number(`{"id":`))
	c.Path = s.text(`,"path":"`)
	c.Timeout = timeout(s.number(`,"timeout_ms":`))
	s.skip(`,"headers":{`)
	n := strings.Count(s.rest, `":"`)
	texts := make([]string, 2*n)
	c.Names, c.Values = texts[:0:n], texts[n:n]
	for before := `"`; s.ok && s.rest != "}"; before = `,"` {
		c.Names, c.Values = append(c.Names, s.text(before)), append(c.Values, s.text(`:"`))
	}
	return c, s.ok
}

// scanner consumes a text. ok is false once the text has differed from what was expected.
type scanner struct {
	rest string
	ok   bool
}

func (s *scanner) skip(prefix string) {
	rest, found := strings.CutPrefix(s.rest, prefix)
	s.rest, s.ok = rest, s.ok && found
}

// number consumes prefix, and a positive number of at most nine digits.
func (s *scanner) number(prefix string) (n int64) {
	s.skip(prefix)
	s.ok = s.ok && !strings.HasPrefix(s.rest, "0")
	for digits := 0; digits < 9 && s.rest != "" && s.rest[0] >= '0' && s.rest[0] <= '9'; digits++ {
		n, s.rest = 10*n+int64(s.rest[0]-'0'), s.rest[1:]
	}
	s.ok = s.ok && n > 0
	return n
}

// text consumes prefix, and the rest of a string that needs no escaping.
func (s *scanner) text(prefix string) string {
	s.skip(prefix)
	text, rest, closed := strings.Cut(s.rest, `"`)
	s.rest, s.ok = rest, s.ok && closed && isPlain(text)
	return text
}

// LeadingID returns the id with which a line begins, or 0. It tells which call an invalid line belongs to.
func LeadingID(line []byte) int {
	rest, ok := bytes.CutPrefix(line, []byte(`{"id":`))
	digits, _, ended := bytes.Cut(rest[:min(len(rest), 12)], []byte(","))
	id, err := strconv.Atoi(string(bytes.TrimSpace(digits)))
	if !ok || !ended || err != nil {
		return 0
	}
	return max(id, 0)
}

// responseHeaders are the headers that affect how the coordinator reads a response.
var responseHeaders = [...]string{
	"Assent-Dropped-Fields", "Assent-Fields", "Content-Encoding", "Content-Type", "Date", "Location", "Retry-After", "Www-Authenticate",
}

// appendResponse appends the line for the response to a call.
func appendResponse(dst []byte, id, status int, header http.Header, body []byte) []byte {
	dst = strconv.AppendInt(append(dst, `{"id":`...), int64(id), 10)
	dst = strconv.AppendInt(append(dst, `,"status":`...), int64(status), 10)
	bare := len(dst)
	dst = append(dst, `,"headers":{`...)
	for _, name := range responseHeaders {
		if values := header[name]; len(values) > 0 && values[0] != "application/json" {
			dst = appendMember(dst, name, values[0])
		}
	}
	if dst[len(dst)-1] == '{' {
		dst = dst[:bare]
	} else {
		dst = append(dst, '}')
	}
	if len(body) == 0 {
		return append(dst, "}\n"...)
	}
	line := bytes.NewBuffer(append(dst, bodyMember...))
	if len(body) < maxResponseBytes && json.Compact(line, body) == nil {
		return append(line.Bytes(), "}\n"...)
	}
	return append(base64.StdEncoding.AppendEncode(append(dst, `,"body_base64":"`...), body), "\"}\n"...)
}

// appendRejection appends the line for a call that was not executed because of how it was sent. id is 0 if the
// line cannot be attributed to a call.
func appendRejection(dst []byte, id int, why string) []byte {
	dst = strconv.AppendInt(append(dst, `{"id":`...), int64(id), 10)
	return append(appendString(append(dst, `,"rejected":`...), why), "}\n"...)
}

// appendMember appends a member to the JSON object that is open at the end of dst.
func appendMember(dst []byte, name, value string) []byte {
	if dst[len(dst)-1] != '{' {
		dst = append(dst, ',')
	}
	return appendString(append(appendString(dst, name), ':'), value)
}

func appendString(dst []byte, s string) []byte {
	if !isPlain(s) {
		quoted, _ := json.Marshal(s) //nolint:errchkjson // cannot fail on a string
		return append(dst, quoted...)
	}
	return append(append(append(dst, '"'), s...), '"')
}

// isPlain reports whether s is ASCII that needs no escaping in a JSON string.
func isPlain(s string) bool {
	for i := range len(s) {
		if c := s[i]; c < ' ' || c > '~' || c == '"' || c == '\\' {
			return false
		}
	}
	return true
}
