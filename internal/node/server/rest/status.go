package rest

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
	"fmt"
)

// Status is the body of every error: google.rpc.Status.
type Status struct {
	Code    int32            `json:"code"`
	Message string           `json:"message"`
	Details []jsontext.Value `json:"details"`
}

// Add appends a detail, which must be one of the types below.
func (s *Status) Add(detail any) error {
	raw, err := json.Marshal(detail, encodeOptions)
	if err != nil {
		return fmt.Errorf("encode error detail: %w", err)
	}
	s.Details = append(s.Details, raw)
	return nil
}

// The values of "@type", which distinguish the details of an error.
const (
	TypeErrorInfo   = "type.googleapis.com/google.rpc.ErrorInfo"
	TypeHelp        = "type.googleapis.com/google.rpc.Help"
	TypeRetryInfo   = "type.googleapis.com/google.rpc.RetryInfo"
	TypeTransaction = "type.googleapis.com/assent.v1.Transaction"
)

// ErrorInfo holds an error's reason code and machine-readable metadata.
type ErrorInfo struct {
	Type     string            `json:"@type"`
	Reason   string            `json:"reason"`
	Domain   string            `json:"domain"`
	Metadata map[string]string `json:"metadata,omitempty"`
}

// Help says what to do about an error.
type Help struct {
	Type  string     `json:"@type"`
	Links []HelpLink `json:"links"`
}

// HelpLink links to documentation about an error.
type HelpLink struct {
	Description string `json:"description"`
	URL         string `json:"url"`
}

// RetryInfo says when the same request may succeed.
type RetryInfo struct {
	Type       string `json:"@type"`
	RetryDelay string `json:"retryDelay"`
}

// TransactionDetail is the transaction that an error is about.
type TransactionDetail struct {
	Type string `json:"@type"`
	Transaction
}
