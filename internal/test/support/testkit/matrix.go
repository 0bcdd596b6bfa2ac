package testkit

import "os"

// MatrixVariable has the value "whole" under `make test-matrix`. The SDKs' scripts read it too.
const MatrixVariable = "ASSENT_TEST_MATRIX"

// Sample returns all values for the whole matrix, and otherwise only the one whose turn it is. A test that multiplies the
// values with something else passes a different turn each time, so that it still uses every value.
//
// Write //tiers:matrix above such a test, so that `make test-matrix` runs it.
func Sample[T any](turn int, values ...T) []T {
	if os.Getenv(MatrixVariable) == "whole" {
		return values
	}
	return []T{values[turn%len(values)]}
}
