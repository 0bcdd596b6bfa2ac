//go:build failpoints

package main

import (
	"github.com/assent-tx/assent/internal/fault/envfault"
	"github.com/assent-tx/assent/internal/fault/failpoint"
)

func init() { failpoint.Enable(envfault.Read()) }
