package agent

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestLargeBodiesShareABudget(t *testing.T) {
	var during func()
	handler := limitLargeBodies(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		if f := during; f != nil {
			during = nil
			f()
		}
	}))
	expect := func(ctx context.Context, phase string, size int64, want int) {
		t.Helper()
		r, w := httptest.NewRequestWithContext(ctx, http.MethodPost, "/actions/publish/"+phase, nil), httptest.NewRecorder()
		r.ContentLength = size
		if handler.ServeHTTP(w, r); w.Code != want {
			t.Errorf("%s of %d bytes: got %d, want %d", phase, size, w.Code, want)
		}
	}
	during = func() {
		expect(t.Context(), "do", largeBodyBytes, http.StatusOK)
		expect(t.Context(), "validate", bodyBudgetBytes, http.StatusOK)
		impatient, cancel := context.WithTimeout(t.Context(), bodyWait/200)
		defer cancel()
		expect(impatient, "do", largeBodyBytes+1, http.StatusServiceUnavailable)
	}
	expect(t.Context(), "do", 2*bodyBudgetBytes, http.StatusOK)
	expect(t.Context(), "do", bodyBudgetBytes, http.StatusOK)
}
