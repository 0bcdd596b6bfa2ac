package util

import "os"

var _ = os.Rename // want "use internal/node/durable"
