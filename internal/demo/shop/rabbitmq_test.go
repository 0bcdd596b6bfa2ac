//go:build deep

package shop

import (
	"context"
	"os"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/rabbittest"
	"github.com/assent-tx/assent/internal/testbed/localserver"
)

func TestNewQueueSurvivesACrash(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	check := func(step string, err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("%s: %v", step, err)
		}
	}
	p, err := RabbitMQ.New(ctx, localserver.Options{Location: os.Getenv(rabbittest.InstallationVariable)})
	check("configure", err)
	defer p.Close()
	check("set up", p.setUp(ctx, 1))
	_, err = p.client.(broker).consume(ctx)
	check("consume before the crash", err)

	p.Server.Kill()
	check("restart", p.Start(ctx))
	_, err = p.client.(broker).consume(ctx)
	check("consume after the crash", err)
}
