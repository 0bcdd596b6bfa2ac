//go:build servers

package plainsql

import "testing"

func TestMySQL(t *testing.T) { runTable(t, startMySQL(t, mySQL)) }
