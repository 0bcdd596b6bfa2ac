package rest

// LinesContentType is the media type of a batch and its response: one JSON object per line.
const LinesContentType = "application/x-ndjson"

// BatchLine is one line of POST /v1/transactions:batch: a submission, plus the values that a single request
// sends as headers.
type BatchLine struct {
	SubmitBody
	RequestTimeout Duration `json:"request_timeout,omitzero"`
	TraceParent    string   `json:"traceparent,omitzero"`
	TraceState     string   `json:"tracestate,omitzero"`
}

// BatchResponse is the response to one line of a batch.
type BatchResponse struct {
	Line      int    `json:"line"` // position in the request, from 1
	Status    int    `json:"status"`
	Forwarded string `json:"forwarded,omitzero"` // see ForwardedHeader
	Body      any    `json:"body"`               // a Transaction or a Status
}
