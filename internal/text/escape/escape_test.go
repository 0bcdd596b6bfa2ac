package escape

import (
	"bytes"
	"encoding/json"
	"log/slog"
	"strings"
	"testing"
)

func TestBytesEscapesControlAndBidiCharacters(t *testing.T) {
	for text, want := range map[string]string{
		"plain\ttext\n":        "plain\ttext\n",
		"שלום, café \xff":      "שלום, café \xff",
		"\x1b[2J\r\x7f\u009b":  `\u001b[2J\u000d\u007f\u009b`,
		"a\u202eb\u2066\u200f": `a\u202eb\u2066\u200f`,
	} {
		if got := string(Bytes([]byte(text))); got != want {
			t.Errorf("%q is %q, want %q", text, got, want)
		}
	}
}

func TestJSONLogKeepsItsValues(t *testing.T) {
	const reason = "ticket \\\u202e1174\u009b\x7f"
	var out bytes.Buffer
	slog.New(slog.NewJSONHandler(Writer(&out), nil)).Info("audit", "reason", reason)
	var line struct{ Reason string }
	if err := json.Unmarshal(out.Bytes(), &line); err != nil || line.Reason != reason || strings.ContainsAny(out.String(), "\u202e\u009b\x7f") {
		t.Errorf("the line is %q: %v", &out, err)
	}
}
