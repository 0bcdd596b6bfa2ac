package rabbittest

import (
	"crypto/rand"
	"fmt"
	"os/exec"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
)

// Eval evaluates Erlang expressions on the node, and fails the test if they raise an error. It does the work
// of rabbitmqctl, which needs seconds to start.
func (s *Server) Eval(t testing.TB, format string, args ...any) {
	t.Helper()
	expressions := fmt.Sprintf(format, args...)
	cmd := exec.Command(s.node.Erlang("erl_call"), "-address", s.node.Distribution, "-c", s.node.Cookie,
		"-h", "admin"+rand.Text(), "-timeout", "120", "-e")
	cmd.Stdin = strings.NewReader(expressions + ", evaluated.\n")
	if out, err := cmd.CombinedOutput(); err != nil || strings.TrimSpace(string(out)) != "{ok, evaluated}" {
		t.Fatalf("evaluate %s: %v\n%s", expressions, err, out)
	}
}

// NewVhost creates a virtual host and returns its name.
func (s *Server) NewVhost(t testing.TB) string {
	t.Helper()
	name := "v" + rand.Text()[:10]
	s.Eval(t, `ok = rabbit_vhost:add(<<%q>>, <<"test">>)`, name)
	s.Permit(t, "guest", name, ".*", ".*", ".*")
	return name
}

// AddUser creates a user without permissions, or changes its password.
func (s *Server) AddUser(t testing.TB, user, password string) {
	t.Helper()
	s.Eval(t, `catch rabbit_auth_backend_internal:add_user(<<%[1]q>>, <<%[2]q>>, <<"test">>),
		ok = rabbit_auth_backend_internal:change_password(<<%[1]q>>, <<%[2]q>>, <<"test">>)`, user, password)
}

// Permit sets a user's permissions in a virtual host. Each is a regular expression for names.
func (s *Server) Permit(t testing.TB, user, vhost, configure, write, read string) {
	t.Helper()
	s.Eval(t, `ok = rabbit_auth_backend_internal:set_permissions(<<%q>>, <<%q>>, <<%q>>, <<%q>>, <<%q>>, <<"test">>)`,
		user, vhost, configure, write, read)
}

// SetAlarm raises or clears a disk alarm, which blocks every connection that publishes.
func (s *Server) SetAlarm(t testing.TB, raised bool) {
	t.Helper()
	if raised {
		s.Eval(t, `rabbit_alarm:set_alarm({{resource_limit, disk, node()}, []}), [_|_] = rabbit_alarm:get_alarms()`)
	} else {
		s.Eval(t, `rabbit_alarm:clear_alarm({resource_limit, disk, node()}), [] = rabbit_alarm:get_alarms()`)
	}
}

// Channel opens a channel as guest, on a new connection that is closed when the test ends.
func (s *Server) Channel(t testing.TB, vhost string) *amqp.Channel {
	t.Helper()
	conn, err := amqp.Dial(s.URL(vhost) + "?heartbeat=120")
	if err != nil {
		t.Fatalf("connect to RabbitMQ: %v", err)
	}
	t.Cleanup(func() { _ = conn.Close() }) // fails if the server was killed
	ch, err := conn.Channel()
	if err != nil {
		t.Fatal(err)
	}
	return ch
}

// Drain removes all messages from a queue, and returns them in order.
func Drain(ch *amqp.Channel, queue string) ([]amqp.Delivery, error) {
	var messages []amqp.Delivery
	for {
		m, ok, err := ch.Get(queue, true)
		if !ok {
			return messages, err
		}
		messages = append(messages, m)
	}
}
