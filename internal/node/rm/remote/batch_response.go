package remote

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"strconv"
	"sync"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/batch"
)

// BatchLine is a line of the response to a batch. The conformance suite reads lines as the coordinator does.
type BatchLine struct {
	ID     int // 0 if it is unknown
	Status int // 0 if the call was rejected
	Header http.Header
	Body   []byte // may alias the line
	// Rejected is the reason why the call was not executed, which has to do with the batch and not with the call.
	Rejected string
}

var errInvalidLine = errors.New("not valid JSON")

// ParseBatchLine parses a line as strictly as the body of a response. After an error, ID is still set if the line
// begins with one.
func ParseBatchLine(line []byte) (BatchLine, error) {
	var l BatchLine
	var seen [6]bool
	err := errInvalidLine
	if json.Valid(line) {
		err = eachMember(line, func(name, value []byte) (err error) {
			if string(value) == "null" && string(name) != "body" {
				return nil
			}
			var member int
			switch string(name) {
			case "id":
				l.ID, err = strconv.Atoi(string(value))
			case "status":
				member = 1
				l.Status, err = strconv.Atoi(string(value))
			case "headers":
				member = 2
				l.Header, err = parseLineHeaders(value)
			case "body":
				member = 3
				if !seen[4] {
					l.Body = value
				}
			case "body_base64":
				var text string
				if member, err = 4, json.Unmarshal(value, &text); err == nil {
					l.Body, err = base64.StdEncoding.DecodeString(text)
				}
			case "rejected":
				member, err = 5, json.Unmarshal(value, &l.Rejected)
			default:
				return nil
			}
			if err != nil || seen[member] {
				return fmt.Errorf("%s: invalid or given twice", name)
			}
			seen[member] = true
			return nil
		})
	}
	switch {
	case err != nil:
	case l.Rejected != "" && l.Status != 0:
		err = errors.New("both status and rejected")
	case l.Rejected == "" && (l.Status < 200 || l.Status > 599):
		err = errors.New("status: missing, or not from 200 to 599")
	case l.ID < 0 || l.ID == 0 && l.Rejected == "":
		err = errors.New("id: missing or not positive")
	default:
		return l, nil
	}
	return BatchLine{ID: batch.LeadingID(line)}, err
}

func parseLineHeaders(object []byte) (http.Header, error) {
	header := http.Header{}
	return header, eachMember(object, func(name, value []byte) error {
		if value[0] != '"' {
			return errors.New("not a string")
		}
		header.Set(string(name), unquote(value))
		return nil
	})
}

var (
	errLineTooLong   = fmt.Errorf("over the limit of %d bytes", batch.MaxResponseLineBytes)
	errLineTruncated = errors.New("truncated")
)

// readLine returns the next line with its line feed, valid until the next read. With errLineTooLong it has skipped
// the line and returns its beginning.
func readLine(r *bufio.Reader) ([]byte, error) {
	line, err := r.ReadSlice('\n')
	if errors.Is(err, bufio.ErrBufferFull) {
		line = bytes.Clone(line)
		for errors.Is(err, bufio.ErrBufferFull) {
			var more []byte
			if more, err = r.ReadSlice('\n'); len(line) <= batch.MaxResponseLineBytes {
				line = append(line, more...)
			}
		}
	}
	switch {
	case err == nil && len(line) > batch.MaxResponseLineBytes:
		return line, errLineTooLong
	case errors.Is(err, io.EOF) && len(line) > 0:
		return line, errLineTruncated
	}
	return line, err
}

// reader returns the response's body.
func (a *response) reader() io.Reader {
	if a.body == nil {
		return bytes.NewReader(a.whole)
	}
	return a.body
}

var lineReaders = sync.Pool{New: func() any { return bufio.NewReader(nil) }}

// receive passes the lines of a response to their calls, and then releases or drops its connection. It returns nil
// only if no call is waiting anymore and the response was flawless.
func (b *callBatch) receive(resp *response) error {
	// An endless response must end, but one oversized line must not cost the other calls their responses.
	resp.conn.left = math.MaxInt
	body := &io.LimitedReader{R: resp.reader(), N: int64(len(b.members)+maxBytesPerByte) * batch.MaxResponseLineBytes}
	flaw, err := b.readLines(body, resp)
	b.mu.Lock()
	b.conn = nil // must precede reuse of the connection
	missing := b.waiting > 0
	b.mu.Unlock()
	if err == nil && flaw == nil && body.N > 0 {
		resp.release()
	} else {
		resp.drop()
	}
	switch {
	case !missing:
		return flaw
	case err != nil:
		return err
	case flaw != nil:
		return fmt.Errorf("the response to the batch has no line for a call, and %w", flaw)
	}
	return errors.New("the response to the batch has no line for a call")
}

// readLines reads the body of resp to its end. flaw describes its first line that violates the protocol.
func (b *callBatch) readLines(body io.Reader, resp *response) (flaw, err error) {
	r := lineReaders.Get().(*bufio.Reader)
	defer lineReaders.Put(r)
	defer r.Reset(nil)
	r.Reset(body)
	var received [batch.MaxCalls]bool
	for {
		text, err := readLine(r)
		var line BatchLine
		switch {
		case errors.Is(err, io.EOF):
			return flaw, nil
		case errors.Is(err, errLineTooLong), errors.Is(err, errLineTruncated):
			line.ID = batch.LeadingID(text)
		case err != nil:
			return flaw, err
		case len(bytes.TrimSpace(text)) == 0:
			continue
		default:
			line, err = ParseBatchLine(text)
		}
		if err != nil {
			err = fmt.Errorf("a line of the response to the batch is invalid: %w", err)
		}
		switch {
		case line.ID == 0 && err == nil:
			err = errors.New("the service rejected a line of the batch: " + rm.Printable(line.Rejected, maxExcerptBytes))
		case line.ID == 0:
		case line.ID > len(b.members):
			err = fmt.Errorf("a line of the response has the id %d, which is not in the batch", line.ID)
		case received[line.ID-1]:
			err = fmt.Errorf("the response to the batch has a second line with the id %d", line.ID)
		default:
			received[line.ID-1] = true
			b.deliver(&line, err, resp)
		}
		flaw = cmp.Or(flaw, err)
	}
}

// deliver ends a call with its line, or with err if the line is invalid. The identity is that in the header of resp,
// the batch's response: one in the line would pass a gateway that drops it from the responses to single calls.
func (b *callBatch) deliver(line *BatchLine, err error, resp *response) {
	if line.Rejected != "" {
		b.batcher.report(errors.New("the service rejected a line of the batch: " + line.Rejected))
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	m := b.members[line.ID-1]
	if m.ended || b.overdue(m) {
		return
	}
	b.responded = true
	switch {
	case err != nil:
		b.end(m, outcome{err: err})
	case line.Rejected != "":
		b.end(m, outcome{alone: true, delivered: resp.resent})
	default:
		m.buf.Write(line.Body[:min(len(line.Body), rm.MaxResponseBytes+1)])
		own := newResponse(line.Status, line.Header)
		own.identity, own.resent = resp.identity, resp.resent
		b.end(m, outcome{resp: own})
	}
}
