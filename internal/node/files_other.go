//go:build !unix

package node

import "math"

// openFiles returns an effectively unlimited value, since this platform has no limit to query.
func openFiles() int { return math.MaxInt32 }
