package remote

import (
	"fmt"
	"testing"

	"github.com/assent-tx/assent/internal/node/rm"
)

func TestOnlyAValidCodeIsPassedOnAndTheRefusalAlwaysCounts(t *testing.T) {
	for value, want := range map[string]string{`"sold_out"`: "sold_out", `"sold out"`: "", `409`: "", `null`: "", `{}`: ""} {
		body := func(format string) []byte { return fmt.Appendf(nil, format, value) }
		for name, r := range map[string]rm.Result{
			"vote":          decodePrepare(200, body(`{"vote":"no","code":%s}`), false),
			"vote in a 409": decodePrepare(409, body(`{"vote":"no","code":%s}`), false),
			"execute":       decodeExecute(200, body(`{"executed":false,"code":%s}`), 1),
			"action":        (&actionReading{status: 422}).refused(body(`{"reason":"no","code":%s}`)),
			"provider":      (&actionReading{status: 402}).refused(body(`{"error":{"code":%s}}`)),
		} {
			if r.Code != want || r.Kind != rm.No && r.Kind != rm.Refused {
				t.Errorf("%s with the code %s: %+v", name, value, r)
			}
		}
	}
}
