package diagnose

import "testing"

func TestNilErrorHasNoCause(t *testing.T) {
	if cause := Cause(nil); cause != nil {
		t.Errorf("Cause(nil) = %v", cause)
	}
}
