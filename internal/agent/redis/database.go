package redis

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"

	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/protocol/cleanup"
	"github.com/assent-tx/assent/internal/protocol/evidence"
	"github.com/assent-tx/assent/participant"
)

type cleanupSource = cleanup.Source // an alias, because two embedded fields cannot both be named Source

// database holds branches in one numbered database of a server.
type database struct {
	evidence.Source
	cleanupSource

	service, prefix string
	options         goredis.Options // as they were before client was created
	client          *goredis.Client
	pipeline        *pipeline
	fence           *participant.Fence
	watchdog        *agent.Watchdog
	password        *agent.Password
	metrics         *metrics
	log             *slog.Logger
}

var (
	_ agent.Database         = (*database)(nil)
	_ participant.FenceStore = (*database)(nil)
)

// silenceClient stops the client library from writing to standard error. It returns the same errors anyway.
var silenceClient = sync.OnceFunc(logging.Disable)

// Open implements agent.Opener. It checks the server's settings and the user's rights.
func (s *Settings) Open(ctx context.Context, env *agent.Environment) (agent.Backend, error) {
	silenceClient()
	log := env.Logger.With("service", env.Service)
	options, err := s.clientOptions(log)
	if err != nil {
		return nil, err
	}
	aof := new(appendLog)
	options.OnConnect = func(ctx context.Context, conn *goredis.Conn) error {
		return checkServer(ctx, conn, aof, s.TrustSettings)
	}
	watchdog := watchConnections(options)
	password := s.watchPassword(options, log)
	d := &database{
		service: env.Service, prefix: cmp.Or(s.Prefix, defaultPrefix), watchdog: watchdog, password: password,
		options: *options, metrics: newMetrics(env.Metrics), log: log,
	}
	d.client = goredis.NewClient(options)
	d.Source = evidence.NewSource(d.readEvidence)
	d.cleanupSource = cleanup.NewSource(func() cleanup.Failure { return cleanup.Of(d.fence) })
	d.pipeline = startPipeline(ctx, d.client, aof, s.TrustSettings)
	err = d.checkRights(ctx)
	if err == nil {
		d.fence, err = participant.NewFence(ctx, d, participant.FenceConfig{Logger: log})
	}
	if err == nil {
		err = d.metrics.register(env.Registerer, d.client)
	}
	if err != nil {
		d.Close()
		return nil, d.openError(err, options.TLSConfig != nil)
	}
	// The server runs one command at a time, so if one connection gets no response, no other connection
	// gets one either.
	watchdog.Start(ctx, env, silenceLimit, func(context.Context) { watchdog.CloseAll() })
	return d, nil
}

// watchConnections returns a watchdog of the connections that a client with these options will make.
func watchConnections(options *goredis.Options) *agent.Watchdog {
	watchdog, dial := new(agent.Watchdog), goredis.NewDialer(options)
	options.Dialer = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return watchdog.Track(conn), nil
	}
	return watchdog
}

// openError adds advice to an error of Open, and marks it if it may be temporary.
func (d *database) openError(err error, usesTLS bool) error {
	code, detail := serverError(err)
	var certificate *tls.CertificateVerificationError
	var network *net.OpError
	var broken net.Error // the client unwraps the errors of a connection's first commands, so this may be an errno
	err = d.redact(err)
	switch {
	case code == "NOAUTH", code == "WRONGPASS":
		return fmt.Errorf("the server rejected the user name or password in the DSN: %w", err)
	case strings.Contains(detail, "cluster mode"): // from selecting a database
		return errClusterMode
	case strings.Contains(detail, "DB index"):
		return fmt.Errorf("the server has no database with the number in the DSN, or is in cluster mode: %w", err)
	case errors.As(err, &certificate):
		return fmt.Errorf("%w: check the DSN's host name, and specify the server's CA with --dsn-ca", err)
	case strings.Contains(err.Error(), "tls: ") && strings.Contains(err.Error(), "certificate"): // the server's alert
		return fmt.Errorf("%w: check --dsn-cert and --dsn-key", err)
	case errors.Is(err, errReplica), code == "READONLY": // until a switchover has ended
		return &agent.UnreachableError{Err: err}
	case errors.Is(err, errFirstRewrite):
		return &agent.UnreachableError{Err: err}
	case isTemporary(code), strings.Contains(detail, "max number of clients"), errors.As(err, &network) && network.Op == "dial":
		return &agent.UnreachableError{Err: err}
	case errors.As(err, &broken), errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		hint := "if the server requires TLS, use rediss://"
		if usesTLS {
			hint = "check that the server accepts TLS on this port, and whether it requires --dsn-cert"
		}
		return &agent.UnreachableError{Err: fmt.Errorf("%w (%s)", err, hint)}
	}
	return err
}

// redact hides the password, which a server that does not know the command HELLO repeats in its error.
func (d *database) redact(err error) error { return d.password.Redact(err) }

// Identity returns the identity of the data, for the registration and the in-doubt listing.
func (d *database) Identity() string { return d.fence.Identity() }

// Registration implements agent.Backend.
func (d *database) Registration(baseURL string) participant.Registration {
	r := participant.RegistrationFor(d, baseURL)
	r.OwnWatermark = true // see scope
	return r
}

// Close implements agent.Backend.
func (d *database) Close() {
	d.watchdog.Stop()
	// Close the client first, which ends a call of Forget that is waiting for the server.
	if err := d.pipeline.close(); err != nil {
		d.log.Warn("failed to close the connections", "error", err)
	}
	if d.fence != nil {
		d.fence.Close()
	}
}
