package remote

import (
	"slices"
	"strings"
	"testing"
)

func TestParseHeaders(t *testing.T) {
	for text, want := range map[string]string{
		"":                              "it holds no header",
		"# nothing":                     "it holds no header",
		canary:                          "line 1 is no header",
		"\nBearer " + canary + ": x":    "line 2 is no header",
		"Authorization:":                "line 1 is no header",
		"Authorization: a\x00" + canary: "line 1 is no header",
		"X-Key: 1\nHost: " + canary:     "line 2 has a header that the coordinator sets itself",
		"idempotency-key: " + canary:    "line 1 has a header that the coordinator sets itself",
		"assent-token: " + canary:       "line 1 has a header that the coordinator sets itself",
	} {
		if _, err := ParseHeaders([]byte(text)); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "canary") {
			t.Errorf("ParseHeaders(%q) = %v, want an error with the cause but not the secret", text, err)
		}
	}
}

func TestCredentialFileToleratesQuotesAndComments(t *testing.T) {
	for text, want := range map[string]string{
		`Authorization: "Bearer KEY"`:             "Authorization: Bearer KEY",
		`Authorization: Bearer “KEY”`:             "Authorization: Bearer KEY",
		`'Authorization: Bearer KEY' # from curl`: "Authorization: Bearer KEY",
		`"Authorization": "Bearer KEY"`:           "Authorization: Bearer KEY",
		"Authorization: Bearer KEY # it's live":   "Authorization: Bearer KEY",
		"Authorization: Bearer KEY\t#live":        "Authorization: Bearer KEY",
		"Authorization:\u00a0Bearer\u00a0 KEY":    "Authorization: Bearer KEY",
		"\u200eAuthorization: Bearer K\u00adEY":   "Authorization: Bearer KEY",
		"X-Api-Key: 'KEY'\u200b # live":           "X-Api-Key: KEY",
		// These are values, not mistakes.
		"X-Password: a#b$c":                     "X-Password: a#b$c",
		"X-Password: $2a$10$abc":                "X-Password: $2a$10$abc",
		`If-Match: "v1"`:                        `If-Match: "v1"`,
		`Authorization: Token token="a", b="c"`: `Authorization: Token token="a", b="c"`,
	} {
		h, err := ParseHeaders([]byte(text))
		name, value, _ := strings.Cut(want, ": ")
		if warnings := HeaderWarnings([]byte(text)); err != nil || len(h) != 1 || h.Get(name) != value || warnings != nil {
			t.Errorf("%q: headers = %q, warnings = %q, error = %v", text, h, warnings, err)
		}
	}
}

func TestCredentialThatCannotWorkIsRejected(t *testing.T) {
	for text, want := range map[string]string{
		"Authorization: Bearer ":              "line 1 has a scheme but no key",
		`Authorization: Bearer ""`:            "line 1 has a scheme but no key",
		"# key\nAuthorization: Bearer ${K}":   "line 2 has a placeholder",
		"Authorization: Bearer $(cat key)":    "line 1 has a placeholder",
		"Authorization: Bearer <your key>":    "line 1 has a placeholder",
		"Authorization: Bearer ...":           "line 1 has a placeholder",
		"X-Api-Key: \"{{ .Values.apiKey }}\"": "line 1 has a placeholder",
	} {
		if _, err := ParseHeaders([]byte(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
}

// A file that may work must not stop a node. Its last line is sent unchanged, with a warning.
func TestDoubtfulCredentialWarns(t *testing.T) {
	for text, want := range map[string]string{
		"Authorization: Bearer old\nAuthorization: Bearer canary": "line 2 repeats the header",
		"X-Key: canary\nX-Account: ${canary}":                     "line 2 has a placeholder",
		"X-Account: \"\"\nX-Key: canary":                          "line 1 has no value",
		"X-Key: $canary":                                          "line 1 seems to have a variable",
		"X-Key: canary #live":                                     "line 1 seems to have a comment",
		"X-Key: canary\xa0":                                       "line 1 has characters beyond ASCII",
		`X-Key: "canary`:                                          "line 1 has an unmatched quote",
		"Authorization: Bearer Bearer canary":                     "line 1 has several words",
	} {
		h, err := ParseHeaders([]byte(text))
		name, value, _ := strings.Cut(text[strings.LastIndex(text, "\n")+1:], ": ")
		warnings := strings.Join(HeaderWarnings([]byte(text)), "; ")
		if err != nil || !slices.Contains(h[name], value) || !strings.Contains(warnings, want) || strings.Contains(warnings, "canary") {
			t.Errorf("%q: headers = %q, warnings = %q, error = %v", text, h, warnings, err)
		}
	}
}
