//go:build deep

package exhaust

import "testing"

func TestLargeSearch(t *testing.T) {
	search(t, func(c *Config) bool { return c.Large })
}
