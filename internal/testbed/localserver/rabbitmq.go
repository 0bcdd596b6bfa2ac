package localserver

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/assent-tx/assent/internal/testbed/freeport"
)

// RabbitMQ is a RabbitMQ node with the user guest, whose password is guest. Its configuration is in the files
// "rabbitmq.config" and "plugins".
type RabbitMQ struct {
	*Server
	// Distribution and Cookie give Erlang programs access to the node.
	Distribution, Cookie string

	prefix string
}

// NewRabbitMQ configures a node. Options.Location is the prefix of an installation, which has lib/rabbitmq and,
// in bin, Erlang. The default is /usr, as in Debian.
func NewRabbitMQ(o Options) (*RabbitMQ, error) {
	r := &RabbitMQ{Cookie: rand.Text(), prefix: o.Location}
	if r.prefix == "" {
		r.prefix = "/usr"
	}
	// Use RabbitMQ's own start script: the one in /usr/sbin would switch users.
	home := filepath.Join(r.prefix, "lib", "rabbitmq")
	script, err := findProgram(filepath.Join(home, "sbin", "rabbitmq-server"), filepath.Join(home, "bin", "rabbitmq-server"))
	if err != nil {
		return nil, err
	}
	if r.Distribution, err = freeport.Address(); err != nil {
		return nil, err
	}
	mapperAddress, err := freeport.Address()
	if err != nil {
		return nil, err
	}
	s, err := newServer("RabbitMQ", o.account(script))
	if err != nil {
		return nil, err
	}
	s.Command = []string{script}
	s.Env = append(s.Env,
		"PATH="+filepath.Join(r.prefix, "bin")+":"+os.Getenv("PATH"), "LC_ALL=C.UTF-8",
		"ERL_EPMD_ADDRESS=127.0.0.1", "ERL_EPMD_PORT="+portOf(mapperAddress), "ERL_CRASH_DUMP_SECONDS=0",
		// One scheduler and no busy waiting, also in the helper VMs that the node starts.
		"ERL_AFLAGS=+S 1 +sbwt none +sbwtdcpu none +sbwtdio none -kernel inet_dist_use_interface {127,0,0,1}",
		"RABBITMQ_SERVER_ERL_ARGS=-noinput",
		"RABBITMQ_ALLOW_INPUT=true", // makes the script exec the VM, so that signals reach it
		"RABBITMQ_NODENAME=rabbit@localhost", "RABBITMQ_DIST_PORT="+portOf(r.Distribution),
		"RABBITMQ_CONF_ENV_FILE="+s.Path("absent"), "RABBITMQ_ADVANCED_CONFIG_FILE="+s.Path("absent.config"),
		"RABBITMQ_CONFIG_FILE="+s.Path("rabbitmq.config"), "RABBITMQ_ENABLED_PLUGINS_FILE="+s.Path("plugins"),
		"RABBITMQ_MNESIA_BASE="+s.Path("data"), "RABBITMQ_LOG_BASE="+s.Dir, "RABBITMQ_LOGS=-",
	)

	// Without a port mapper of its own, the node would start a daemon that outlives it.
	mapper := s.Companion("epmd.log", r.Erlang("epmd"), "-port", portOf(mapperAddress), "-address", "127.0.0.1")
	mapper.Address = mapperAddress
	s.launch = func(ctx context.Context, ready func(context.Context) error) error {
		if err := mapper.Start(ctx, Listening(mapperAddress)); err != nil {
			return err
		}
		return s.Process.Start(ctx, ready)
	}
	s.close = func() {
		s.Kill()
		mapper.Kill()
	}
	r.Server, err = s.unless(errors.Join(
		// Erlang's format loads faster than rabbitmq.conf.
		s.WriteFile("rabbitmq.config", fmt.Appendf(nil, "[{rabbit, [{tcp_listeners, [{\"127.0.0.1\", %s}]}]}].\n", s.Port())),
		s.WriteFile("plugins", []byte("[].\n")),
		s.WriteFile(".erlang.cookie", []byte(r.Cookie)),
	))
	if err != nil {
		return nil, err
	}
	return r, nil
}

// Erlang returns the path of one of Erlang's programs.
func (r *RabbitMQ) Erlang(name string) string {
	if path, err := findProgram(filepath.Join(r.prefix, "lib", "erlang", "bin", name)); err == nil {
		return path
	}
	return filepath.Join(r.prefix, "bin", name)
}
