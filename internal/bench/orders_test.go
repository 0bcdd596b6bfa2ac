//go:build deep

package bench

import (
	"context"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/assent-tx/assent/internal/test/support/bubble"
)

func TestWarmUpLastsUntilTheSessionsAreWarm(t *testing.T) {
	for warmup, want := range map[time.Duration]int{time.Second: warmUpOrdersPerSession, time.Minute: 60} {
		bubble.Test(t, func(t *testing.T) {
			placed := 0
			s := orderSeries{cpu: databaseCPU{proc: fstest.MapFS{}}}
			s.around = func(ctx context.Context, round func(context.Context) error) error { return round(ctx) }
			s.place = func(context.Context, string) error {
				time.Sleep(time.Second)
				placed++
				return nil
			}
			b := &run{cfg: Config{Concurrency: 1, Warmup: warmup}}
			if err := b.warmUpOrders(t.Context(), s); err != nil || placed != want {
				t.Errorf("a warm-up of %v placed %d orders, error %v; want %d", warmup, placed, err, want)
			}
		})
	}
}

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
