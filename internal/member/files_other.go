//go:build !unix

package member

import "math"

// openFiles has no limit to ask for.
func openFiles() int { return math.MaxInt32 }
