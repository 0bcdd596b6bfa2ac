package protoschema

import (
	"strings"
	"testing"

	"google.golang.org/genproto/googleapis/rpc/code"
)

func TestParseCodeAcceptsEachLanguagesSpelling(t *testing.T) {
	for want, spellings := range map[uint32]string{
		1:   "Canceled " + code.Code_CANCELLED.String(),
		5:   "codes.NotFound connect.CodeNotFound Status.Code.NOT_FOUND grpc::StatusCode::NOT_FOUND",
		9:   "9 FailedPrecondition failedPrecondition FAILED_PRECONDITION failed_precondition failed-precondition",
		400: "400 Code(400)",
	} {
		for text := range strings.FieldsSeq(spellings) {
			if got, ok := ParseCode(text); !ok || got != want {
				t.Errorf("%s: got %d, %t; want %d", text, got, ok, want)
			}
		}
	}
	for _, text := range []string{"", "Failed", "code", "-9", "5-6", "5.6", "2xx", "4294967305"} {
		if got, ok := ParseCode(text); ok {
			t.Errorf("%q was read as %d", text, got)
		}
	}
}
