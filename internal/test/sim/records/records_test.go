package records

import (
	"testing"

	"github.com/assent-tx/assent/internal/test/sim"
)

func TestSeeds(t *testing.T) { sim.Seeds(t, 400, Run).MustMeet(situations...) }

func TestSameSeed(t *testing.T) { sim.SameSeed(t, 8, Run) }
