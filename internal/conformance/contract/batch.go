package contract

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"strings"
)

// request is a signed call, which is sent by itself or as a line of a batch.
type request struct {
	url    string
	header http.Header
	body   []byte
}

// line returns a call of the branch, for a batch.
func (b *branch) line(phase string) request {
	l := request{url: b.env.url(phase), header: http.Header{"Idempotency-Key": {b.key(phase)}}, body: b.body(phase)}
	b.env.sign(l.header, b.key(phase), l.body)
	maps.Copy(l.header, b.env.header)
	return l
}

// line returns a call of the action, for a batch.
func (in invocation) line(phase string) request {
	l := in.request(phase)
	l.header.Del("Content-Type")
	maps.Copy(l.header, in.env.header)
	return l
}

// postBatch sends the lines in one request, and returns the status, headers and body of each one's response.
func (e *env) postBatch(lines ...request) []response {
	url := e.url("batch")
	base := url[:strings.LastIndexByte(url, '/')+1]
	var body []byte
	for i, l := range lines {
		headers := make(map[string]string)
		for name := range l.header {
			headers[name] = l.header.Get(name)
		}
		encoded, err := json.Marshal(headers)
		if err != nil {
			e.Fatalf("encode a line: %v", err)
		}
		body = fmt.Appendf(body, `{"id":%d,"path":%q,"timeout_ms":%d,"headers":%s,"body":%s}`+"\n",
			i+1, strings.TrimPrefix(l.url, base), e.suite.target.StepTimeout.Milliseconds(), encoded, l.body)
	}
	h := http.Header{"Content-Type": {"application/x-ndjson"}}
	e.sign(h, "batch", body)
	whole := e.exchange(e.suite.target.StepTimeout, http.MethodPost, url, h, body)
	e.checkStatus(whole, "the batch", http.StatusOK)
	responses := make([]response, len(lines))
	for text := range strings.Lines(whole.body) {
		var l struct {
			ID, Status int
			Headers    map[string]string
			Body       json.RawMessage
		}
		if json.Unmarshal([]byte(text), &l) != nil || l.ID < 1 || l.ID > len(lines) {
			e.Fatalf("the batch's response has the line %s", text)
		}
		r := response{status: l.Status, header: http.Header{}, body: string(l.Body)}
		for name, value := range l.Headers {
			r.header.Set(name, value)
		}
		responses[l.ID-1] = r
	}
	return responses
}
