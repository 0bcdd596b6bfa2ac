package bench

import (
	"strings"
	"testing"
)

func TestOrdersConfigIsValidated(t *testing.T) {
	for want, change := range map[string]func(*OrdersConfig){
		`form "xa"`:      func(c *OrdersConfig) { c.Forms[1] = "xa" },
		`form "inside"`:  func(c *OrdersConfig) { c.Forms[1] = OrderInside },
		"needs a form":   func(c *OrdersConfig) { c.Forms = nil },
		"negative":       func(c *OrdersConfig) { c.Pause = -1 },
		"where the":      func(c *OrdersConfig) { c.Apart = true },
		"or mysql":       func(c *OrdersConfig) { c.Agent = "redis" },
		"--dsn for each": func(c *OrdersConfig) { c.DSNs = nil },
		"one to three":   func(c *OrdersConfig) { c.DSNs = make([]string, 4) },
	} {
		c := OrdersConfig{Config: Config{Agent: "mysql", DSNs: []string{"a"}}, Forms: []string{OrderInside, OrderPlain}}
		if err := c.Validate(); err != nil {
			t.Fatal(err)
		}
		change(&c)
		if err := c.Validate(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
}
