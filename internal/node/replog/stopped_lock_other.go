//go:build !unix

package replog

import "io"

// lockShared takes no lock, because nodes do not run on this system.
func lockShared(string) (io.Closer, error) { return nil, nil }
