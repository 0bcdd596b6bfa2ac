//go:build !unix

package bench

import "errors"

func ownCPUUs() (float64, error) { return 0, errors.ErrUnsupported }
