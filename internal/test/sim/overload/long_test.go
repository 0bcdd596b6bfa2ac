//go:build deep

package overload

import "testing"

func TestSlightOverloadCommitsNearCapacity(t *testing.T) { testSustainedOverload(t, 1.3) }

func TestTenfoldLoadCommitsNearCapacity(t *testing.T) { testSustainedOverload(t, 10) }
