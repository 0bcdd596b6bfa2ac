package rabbitmq

import "testing"

func TestAbsentTimestampIsNotParsed(t *testing.T) {
	if n := testing.AllocsPerRun(10, func() { _, _ = destination{}.timestamp() }); n > 0 {
		t.Errorf("%.0f allocations", n)
	}
}
