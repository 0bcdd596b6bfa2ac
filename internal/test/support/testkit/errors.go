package testkit

import "testing"

// NoError ends the test if err is not nil.
func NoError(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Value returns the result of a call, and ends the test if the call failed:
//
//	text := testkit.Value(os.ReadFile(name))(t)
func Value[T any](v T, err error) func(testing.TB) T {
	return func(t testing.TB) T {
		t.Helper()
		NoError(t, err)
		return v
	}
}

// Must returns v, and panics if err is not nil. Unlike Value, it works without a test and on any goroutine.
func Must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
