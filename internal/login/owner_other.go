//go:build !unix

package login

import "os"

// keepOwner has nothing to do where files inherit their directory's permissions.
func keepOwner(*os.File, os.FileInfo) error { return nil }
