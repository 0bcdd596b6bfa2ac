//go:build deep && !linux

package e2e

import "errors"

func mountSmall(string) error { return errors.New("this system has no tmpfs") }
func unmount(string) error    { return nil }
