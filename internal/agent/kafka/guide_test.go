//go:build integration

package kafka

import (
	"encoding/json"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/agent/publish"
	"github.com/assent-tx/assent/participant"
)

func TestPayloadsOfTheOutboxGuideAreValid(t *testing.T) {
	page, err := os.ReadFile("../../../docs/guides/outbox.md")
	if err != nil {
		t.Fatal(err)
	}
	examples := regexp.MustCompile(`(?s)"action":"publish".*?"payload":`).Split(string(page), -1)[1:]
	if len(examples) == 0 {
		t.Fatal("the guide has no payload")
	}
	for _, example := range examples {
		var payload json.RawMessage
		if err := json.NewDecoder(strings.NewReader(example)).Decode(&payload); err != nil {
			t.Fatal(err)
		}
		if _, err := publish.Decode[destination](&participant.Call{Operations: []json.RawMessage{payload}}); err != nil {
			t.Errorf("%s: %v", payload, err)
		}
	}
}
