//go:build !unix

package login

import "os"

// KeepOwner has nothing to do where files inherit their directory's permissions.
func KeepOwner(*os.File, os.FileInfo) error { return nil }
