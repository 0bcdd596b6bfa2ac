package remote

import (
	"encoding/json"
	"net/http"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/evidence"
)

// appendVerify appends the member that requests evidence.
func appendVerify(dst []byte, r *evidence.Request) []byte {
	encoded, _ := json.Marshal(r) //nolint:errchkjson // strings and numbers cannot fail
	return append(append(dst, `,"verify":`...), encoded...)
}

// decodeEvidence interprets the response to such a call. A service that ignores the member sends an ordinary status.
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
