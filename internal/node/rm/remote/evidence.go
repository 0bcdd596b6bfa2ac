package remote

import (
	"encoding/json"
	"net/http"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/evidence"
)

// decodeEvidence interprets the response to a call that requests evidence. A service that ignores the request sends an ordinary status.
func decodeEvidence(status int, body []byte) rm.Result {
	var response struct {
		Verify *evidence.Report `json:"verify"`
	}
	if status == http.StatusOK && json.Unmarshal(withoutMark(body), &response) == nil && response.Verify != nil {
		return rm.Result{Kind: rm.Known, Evidence: response.Verify}
	}
	read := Reading{Phase: rm.Status}
	return read.Read(status, body)
}
