// Package kafkatest runs Apache Kafka for tests: one real node that is both broker and controller, in a
// temporary directory and on free loopback ports. It can be killed and restarted on the same data.
//
// scripts/install-kafka.sh installs the jars.
package kafkatest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/assent-tx/assent/internal/node/auth/pki"
	"github.com/assent-tx/assent/internal/testbed/freeport"
	"github.com/assent-tx/assent/internal/testbed/localserver"
)

// The user that the broker accepts with SASL PLAIN. Tests create SCRAM users through the admin API.
const (
	PlainUser     = "plain"
	PlainPassword = "password-for-tests"
)

// Broker is one Kafka node and its data. It creates no topics automatically. Anonymous clients may do
// everything; authenticated ones may use any resource that has no ACL.
type Broker struct {
	Addr     string // plaintext, without authentication
	SASLAddr string // TLS, with SASL PLAIN or SCRAM
	TLSAddr  string // TLS, with a client certificate

	// PEM files: the CA of all certificates, and a client's certificate and key for TLSAddr.
	CAFile, CertFile, KeyFile string

	node *localserver.Kafka
}

// ErrNotInstalled is returned by New if Java or Kafka's jars are missing.
var ErrNotInstalled = errors.New("java or the jars of Kafka are missing: run scripts/install-kafka.sh")

// Start starts a broker that is removed when the test ends. settings are additional lines of
// server.properties.
func Start(t testing.TB, settings ...string) *Broker {
	t.Helper()
	b, err := New(settings...)
	if err != nil {
		t.Fatalf("Kafka: %v", err)
	}
	t.Cleanup(b.Close)
	return b
}

// New is like Start, for a broker that several tests share. The caller must close it.
func New(settings ...string) (*Broker, error) {
	location, err := Installation()
	if err != nil {
		return nil, err
	}
	node, err := localserver.NewKafka(localserver.Options{Location: location})
	if err != nil {
		return nil, err
	}
	b := &Broker{Addr: node.Address, node: node}
	if err = b.configure(settings); err == nil {
		err = b.Restart()
	}
	if err != nil {
		b.Close()
		return nil, err
	}
	return b, nil
}

// Installation returns the directory that has Kafka's jars in libs: $ASSENT_TEST_KAFKA, or else bin/kafka in the
// working directory or one of its parents.
func Installation() (string, error) {
	if _, err := exec.LookPath("java"); err != nil {
		return "", ErrNotInstalled
	}
	candidates := []string{os.Getenv("ASSENT_TEST_KAFKA")}
	if candidates[0] == "" {
		dir, err := os.Getwd()
		if err != nil {
			return "", err
		}
		candidates = nil
		for previous := ""; dir != previous; previous, dir = dir, filepath.Dir(dir) {
			candidates = append(candidates, filepath.Join(dir, "bin", "kafka"))
		}
	}
	for _, dir := range candidates {
		if _, err := os.Stat(filepath.Join(dir, "version")); err == nil {
			return filepath.Abs(dir)
		}
	}
	return "", ErrNotInstalled
}

// configure adds the listeners with TLS, and authorization.
func (b *Broker) configure(settings []string) error {
	for _, addr := range []*string{&b.SASLAddr, &b.TLSAddr} {
		var err error
		if *addr, err = freeport.Address(); err != nil {
			return err
		}
	}
	if err := b.writeCertificates(); err != nil {
		return err
	}
	const scram = "org.apache.kafka.common.security.scram.ScramLoginModule required;"
	clients := "PLAINTEXT://" + b.Addr + ",SASL_SSL://" + b.SASLAddr + ",SSL://" + b.TLSAddr
	return b.node.Configure(append([]string{
		"listeners=" + clients + ",CONTROLLER://" + b.node.Controller, "advertised.listeners=" + clients,
		"ssl.keystore.type=PEM", "ssl.keystore.location=" + b.node.Path("broker.pem"),
		"ssl.truststore.type=PEM", "ssl.truststore.location=" + b.CAFile, "ssl.client.auth=required",
		"sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
		"listener.name.sasl_ssl.scram-sha-256.sasl.jaas.config=" + scram,
		"listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config=" + scram,
		fmt.Sprintf("listener.name.sasl_ssl.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required user_%s=%q;",
			PlainUser, PlainPassword),
		"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"super.users=User:ANONYMOUS", "allow.everyone.if.no.acl.found=true",
	}, settings...)...)
}

func (b *Broker) writeCertificates() error {
	now := time.Now()
	ca, err := pki.NewAuthority("kafkatest", now)
	if err != nil {
		return err
	}
	pair, err := ca.Issue(pki.Server|pki.Client, now, 24*time.Hour, "127.0.0.1")
	if err != nil {
		return err
	}
	b.CAFile, b.CertFile, b.KeyFile = b.node.Path("ca.pem"), b.node.Path("client.pem"), b.node.Path("client.key")
	return errors.Join(
		os.WriteFile(b.CAFile, ca.Cert, 0o600), os.WriteFile(b.CertFile, pair.Cert, 0o600), os.WriteFile(b.KeyFile, pair.Key, 0o600),
		os.WriteFile(b.node.Path("broker.pem"), slices.Concat(pair.Key, pair.Cert), 0o600),
	)
}

// Java returns a command that runs a class or a source file with Kafka's jars.
func (b *Broker) Java(args ...string) *exec.Cmd {
	return b.node.Cmd(context.Background(), b.node.Java(args...)...)
}

// DSN returns the connection string for an agent, without TLS or authentication.
func (b *Broker) DSN() string { return "kafka://" + b.Addr }

// Restart starts the broker unless it is running, and returns when it serves clients.
func (b *Broker) Restart() error {
	client, err := kgo.NewClient(kgo.SeedBrokers(b.Addr), kgo.RequestRetries(0), kgo.DisableClientMetrics())
	if err != nil {
		return err
	}
	defer client.Close()
	return b.node.Start(context.Background(), func(ctx context.Context) error {
		m, err := kadm.NewClient(client).BrokerMetadata(ctx)
		if err == nil && len(m.Brokers) == 0 {
			return errors.New("the broker has not registered yet")
		}
		return err
	})
}

// Running reports whether the broker's process exists.
func (b *Broker) Running() bool { return b.node.Running() }

// Kill simulates a crash with SIGKILL.
func (b *Broker) Kill() { b.node.Kill() }

// Close kills the broker and removes its data.
func (b *Broker) Close() { b.node.Close() }

// Log returns the tail of the broker's log.
func (b *Broker) Log() string { return b.node.Log() }
