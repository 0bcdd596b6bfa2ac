package remote

import (
	"fmt"
	"net/http"
	"slices"
	"testing"

	"github.com/assent-tx/assent/internal/node/rm"
)

// Changing this table changes which orders commit at undescribed APIs. Describe the API instead.
func TestTheTableOfErrorShapesIsFrozen(t *testing.T) {
	names := []string{
		"ok", "success", "error", "errors", "code", "status", "statusCode", "status_code", "errorMessage",
		// APIs also report their outcome in these members, but disagree about the values.
		"errorCode", "error_code", "errCode", "errcode", "errno", "err", "error_message", "errorMsg", "message", "msg", "reason", "fault",
		"result", "resultCode", "responseCode", "state", "orderStatus", "transactionStatus", "isSuccess", "successful", "failed", "declined",
	}
	empty := []string{`null`, `false`, `0`, `""`, `[]`, `{}`, `"false"`, `"0"`, `"ok"`, `"success"`, `"none"`}
	filled := []string{
		`true`, `"true"`, `-1`, `1`, `200`, `399`, `400`, `"599"`, `600`, `"error"`, `"fail"`, `"failed"`,
		`"failure"`, `"declined"`, `"Refused"`, `"succeeded"`, `"No Error"`, `[1]`, `{"a":1}`,
	}
	no, yes := []string{`false`, `"false"`}, []string{`true`, `"true"`}
	codes := []string{`400`, `"599"`, `"error"`, `"fail"`, `"failed"`}
	failures := map[string][]string{
		"ok": no, "success": no, "error": filled, "errors": filled, "errorMessage": filled,
		"code": codes, "status": codes, "statusCode": codes, "status_code": codes,
	}
	successes := map[string][]string{"ok": yes, "success": yes, "status": {`"success"`, `"succeeded"`}}

	failed := func(members string) bool {
		r := actionReading{Action: rm.Action{}, status: http.StatusOK, body: []byte("{" + members + "}")}
		return r.contradiction() != ""
	}
	for _, name := range names {
		for _, value := range slices.Concat(empty, filled) {
			member := fmt.Sprintf("%q:%s", name, value)
			if got, want := failed(member), slices.Contains(failures[name], value); got != want {
				t.Errorf("%s is an error: got %t, want %t", member, got, want)
			}
			if got, want := !failed(member+`,"errorMessage":"Card declined"`), slices.Contains(successes[name], value); got != want {
				t.Errorf("%s outweighs errorMessage: got %t, want %t", member, got, want)
			}
		}
	}
}
