package remote

import (
	"encoding/json"
	"net/http"

	"github.com/assent-tx/assent/internal/node/rm"
)

// appendRepair appends the member that requests a repair.
func appendRepair(dst []byte, c *rm.Call) []byte {
	encoded, _ := json.Marshal(c.Repair) //nolint:errchkjson // a string and a boolean cannot fail
	return append(append(dst, `,"repair":`...), encoded...)
}

// decodeRepair interprets the response to such a call. A service that ignores the member sends an ordinary status.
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
