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
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/assent-tx/assent/internal/auth/pki"
	"github.com/assent-tx/assent/internal/demo/serveproc"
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

	libs, dir string
	cmd       *exec.Cmd
	exited    chan struct{}
}

// startTimeout allows for a JVM on a heavily loaded machine.
const startTimeout = 5 * time.Minute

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
	libs, err := findJars()
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp("", "assent-kafka-")
	if err != nil {
		return nil, err
	}
	b := &Broker{libs: libs, dir: dir}
	if err = b.create(settings); err == nil {
		err = b.Restart()
	}
	if err != nil {
		b.Close()
		return nil, err
	}
	return b, nil
}

// findJars returns the directory of Kafka's jars: under $ASSENT_TEST_KAFKA, or else under bin/kafka in the
// working directory or one of its parents.
func findJars() (string, error) {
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
			return filepath.Abs(filepath.Join(dir, "libs"))
		}
	}
	return "", ErrNotInstalled
}

// create writes the configuration and formats the data directory.
func (b *Broker) create(settings []string) error {
	var controller string
	for _, addr := range []*string{&b.Addr, &b.SASLAddr, &b.TLSAddr, &controller} {
		var err error
		if *addr, err = serveproc.FreeAddress(); err != nil {
			return err
		}
	}
	if err := b.writeCertificates(); err != nil {
		return err
	}
	const scram = "org.apache.kafka.common.security.scram.ScramLoginModule required;"
	clients := "PLAINTEXT://" + b.Addr + ",SASL_SSL://" + b.SASLAddr + ",SSL://" + b.TLSAddr
	lines := append([]string{
		"process.roles=broker,controller", "node.id=1", "log.dirs=" + b.file("data"),
		"controller.quorum.voters=1@" + controller, "controller.listener.names=CONTROLLER",
		"listeners=" + clients + ",CONTROLLER://" + controller, "advertised.listeners=" + clients,
		"listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL,SSL:SSL,CONTROLLER:PLAINTEXT",
		"inter.broker.listener.name=PLAINTEXT", "auto.create.topics.enable=false",

		"ssl.keystore.type=PEM", "ssl.keystore.location=" + b.file("broker.pem"),
		"ssl.truststore.type=PEM", "ssl.truststore.location=" + b.CAFile, "ssl.client.auth=required",
		"sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
		"listener.name.sasl_ssl.scram-sha-256.sasl.jaas.config=" + scram,
		"listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config=" + scram,
		fmt.Sprintf("listener.name.sasl_ssl.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required user_%s=%q;", PlainUser, PlainPassword),
		"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"super.users=User:ANONYMOUS", "allow.everyone.if.no.acl.found=true",

		// A single node, with small internal topics and few threads.
		"offsets.topic.replication.factor=1", "offsets.topic.num.partitions=1",
		"transaction.state.log.replication.factor=1", "transaction.state.log.min.isr=1", "transaction.state.log.num.partitions=1",
		"share.coordinator.state.topic.replication.factor=1", "share.coordinator.state.topic.min.isr=1",
		"num.network.threads=1", "num.io.threads=4", "background.threads=2", "log.index.size.max.bytes=65536",
		"log.cleaner.dedupe.buffer.size=4194304", "group.initial.rebalance.delay.ms=0",
		// A restarted broker cannot register until its previous session has expired.
		"broker.session.timeout.ms=6000", "broker.heartbeat.interval.ms=500",
	}, settings...)
	if err := os.WriteFile(b.file("server.properties"), []byte(strings.Join(lines, "\n")+"\n"), 0o600); err != nil {
		return err
	}
	out, err := b.Java("kafka.tools.StorageTool", "format", "--cluster-id", "YXNzZW50LWthZmthdGVzdA", "--config", b.file("server.properties")).CombinedOutput()
	if err != nil {
		return fmt.Errorf("format the data directory: %w\n%s", err, out)
	}
	return nil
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
	b.CAFile, b.CertFile, b.KeyFile = b.file("ca.pem"), b.file("client.pem"), b.file("client.key")
	return errors.Join(
		os.WriteFile(b.CAFile, ca.Cert, 0o600), os.WriteFile(b.CertFile, pair.Cert, 0o600), os.WriteFile(b.KeyFile, pair.Key, 0o600),
		os.WriteFile(b.file("broker.pem"), slices.Concat(pair.Key, pair.Cert), 0o600),
	)
}

// Java returns a command that runs a class or a source file with Kafka's jars. The JVM is tuned to use
// little CPU time over a short life, not for throughput.
func (b *Broker) Java(args ...string) *exec.Cmd {
	cmd := exec.Command("java", append([]string{
		"-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xms128m", "-Xmx512m", "-XX:-UsePerfData",
		"-XX:+UnlockDiagnosticVMOptions", "-XX:-BytecodeVerificationRemote",
		"-Djava.net.preferIPv4Stack=true", "-Djava.io.tmpdir=" + b.dir, "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
		"-cp", filepath.Join(b.libs, "*"),
	}, args...)...)
	cmd.SysProcAttr = attributes()
	return cmd
}

// DSN returns the connection string for an agent, without TLS or authentication.
func (b *Broker) DSN() string { return "kafka://" + b.Addr }

// Restart starts the broker unless it is running, and returns when it serves clients.
func (b *Broker) Restart() error {
	if !b.Running() {
		log, err := os.OpenFile(b.file("server.log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
		if err != nil {
			return err
		}
		defer log.Close() // the child has its own descriptor
		cmd := b.Java("kafka.Kafka", b.file("server.properties"))
		cmd.Stdout, cmd.Stderr = log, log
		if err := cmd.Start(); err != nil {
			return err
		}
		exited := make(chan struct{})
		go func() {
			_ = cmd.Wait() // usually an error, because it is killed
			close(exited)
		}()
		b.cmd, b.exited = cmd, exited
	}
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	client, err := kgo.NewClient(kgo.SeedBrokers(b.Addr), kgo.RequestRetries(0), kgo.DisableClientMetrics())
	if err != nil {
		return err
	}
	defer client.Close()
	for {
		if m, err := kadm.NewClient(client).BrokerMetadata(ctx); err == nil && len(m.Brokers) > 0 {
			return nil
		}
		select {
		case <-b.exited:
			return fmt.Errorf("the broker exited:\n%s", b.Log())
		case <-ctx.Done():
			return fmt.Errorf("the broker does not respond:\n%s", b.Log())
		case <-time.After(200 * time.Millisecond):
		}
	}
}

// Running reports whether the broker's process exists.
func (b *Broker) Running() bool {
	select {
	case <-b.exited:
		return false
	default:
		return b.exited != nil
	}
}

// Kill simulates a crash with SIGKILL.
func (b *Broker) Kill() {
	if b.Running() {
		_ = b.cmd.Process.Kill() // fails only if it has already exited
		<-b.exited
	}
}

// Close kills the broker and removes its data.
func (b *Broker) Close() {
	b.Kill()
	_ = os.RemoveAll(b.dir) // best effort
}

// Log returns the tail of the broker's log.
func (b *Broker) Log() string {
	text, _ := os.ReadFile(b.file("server.log")) // best effort
	return string(text[max(0, len(text)-8192):])
}

func (b *Broker) file(name string) string { return filepath.Join(b.dir, name) }
