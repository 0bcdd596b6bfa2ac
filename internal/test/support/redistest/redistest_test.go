//go:build deep

package redistest

import (
	"testing"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestDataSurvivesAKill(t *testing.T) {
	s := Start(t, Options{TLS: true, ACL: []string{"~*", "+@all"}})
	client := s.Client(t, 3)
	if err := client.Set(t.Context(), "key", "value", 0).Err(); err != nil {
		t.Fatal(err)
	}
	s.Kill()
	if err := s.Restart(); err != nil {
		t.Fatal(err)
	}
	if value, err := client.Get(t.Context(), "key").Result(); value != "value" {
		t.Errorf("%q, %v", value, err)
	}
}
