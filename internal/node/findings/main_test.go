package findings

import (
	"testing"

	"go.uber.org/goleak"
)

//tiers:race
func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }
