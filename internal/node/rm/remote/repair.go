package remote

import (
	"encoding/json"
	"net/http"

	"github.com/assent-tx/assent/internal/node/rm"
)

// decodeRepair interprets the response to a call that requests a repair. A service that ignores the request sends an ordinary status.
func decodeRepair(status int, body []byte) rm.Result {
	var response struct {
		Repair string `json:"repair"`
	}
	if status == http.StatusOK && json.Unmarshal(withoutMark(body), &response) == nil && response.Repair != "" {
		return rm.Result{Kind: rm.Known, Repair: response.Repair}
	}
	read := Reading{Phase: rm.Status}
	return read.Read(status, body)
}
