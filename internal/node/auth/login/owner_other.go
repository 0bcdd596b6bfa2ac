//go:build !unix

package login

import "os"

// KeepOwner does nothing on systems where files inherit the permissions of their directory.
func KeepOwner(*os.File, os.FileInfo) error { return nil }
