//go:build deep

package localserver

import (
	"errors"
	"net"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestServerThatHasLostItsPortDoesNotStart(t *testing.T) {
	for name, configure := range map[string]func(Options) (*Server, error){"PostgreSQL": NewPostgreSQL, "Redis": NewRedis} {
		t.Run(name, func(t *testing.T) {
			s := testkit.Value(configure(Options{Unprivileged: true}))(t)
			defer s.Close()
			stranger := testkit.Value(net.Listen("tcp", s.Address))(t)
			defer stranger.Close()
			if err := s.Start(t.Context(), Listening(s.Address)); !errors.Is(err, ErrPortTaken) {
				t.Fatalf("with a stranger at its port, the server starts with %v", err)
			}
			testkit.NoError(t, stranger.Close())
			testkit.NoError(t, s.Start(t.Context(), Listening(s.Address)))
		})
	}
}
