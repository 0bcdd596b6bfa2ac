// Package testkit imports a library.
package testkit

import (
	_ "net/http"

	_ "go.uber.org/goleak" // want "only the standard library"
)
