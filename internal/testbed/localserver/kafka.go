package localserver

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/testbed/freeport"
)

// Kafka is one node that is both broker and controller. It needs no authentication, and creates no topics
// automatically.
type Kafka struct {
	*Server
	Controller string // the address of the listener CONTROLLER

	java []string
}

// NewKafka configures a node. Options.Location is the directory of a release, which has the jars in libs. The
// default is $KAFKA_HOME, or else /opt/kafka.
func NewKafka(o Options) (*Kafka, error) {
	libs, err := filepath.Abs(filepath.Join(cmp.Or(o.Location, os.Getenv("KAFKA_HOME"), "/opt/kafka"), "libs"))
	if err != nil {
		return nil, err
	}
	jars, _ := os.ReadDir(libs) // none if it cannot be read
	if !slices.ContainsFunc(jars, func(jar os.DirEntry) bool { return strings.HasPrefix(jar.Name(), "kafka_") }) {
		return nil, fmt.Errorf("%w: %s has no jars of Kafka", ErrNotInstalled, libs)
	}
	java, err := findProgram("java")
	if err != nil {
		return nil, err
	}
	k := &Kafka{}
	if k.Controller, err = freeport.Address(); err != nil {
		return nil, err
	}
	if k.Server, err = newServer("Kafka", o.account(java, libs)); err != nil {
		return nil, err
	}
	// The JVM is tuned to use little CPU time over a short life, not for throughput.
	k.java = []string{
		java, "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xms128m", "-Xmx512m", "-XX:-UsePerfData",
		"-XX:+UnlockDiagnosticVMOptions", "-XX:-BytecodeVerificationRemote",
		"-Djava.net.preferIPv4Stack=true", "-Djava.io.tmpdir=" + k.Dir, "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
		"-cp", filepath.Join(libs, "*"),
	}
	k.Init = k.Java("kafka.tools.StorageTool", "format", "--cluster-id", "YXNzZW50LWthZmthdGVzdA", "--config", k.Path("server.properties"))
	k.Command = k.Java("kafka.Kafka", k.Path("server.properties"))
	if _, err := k.unless(k.Configure()); err != nil {
		return nil, err
	}
	return k, nil
}

// Java returns the command that runs a class or a source file with Kafka's jars.
func (k *Kafka) Java(args ...string) []string { return slices.Concat(k.java, args) }

// Configure rewrites server.properties, with additional lines that override the defaults.
func (k *Kafka) Configure(settings ...string) error {
	lines := append([]string{
		"process.roles=broker,controller", "node.id=1", "log.dirs=" + k.Path("data"),
		"controller.quorum.voters=1@" + k.Controller, "controller.listener.names=CONTROLLER",
		"listeners=PLAINTEXT://" + k.Address + ",CONTROLLER://" + k.Controller, "advertised.listeners=PLAINTEXT://" + k.Address,
		"listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL,SSL:SSL,CONTROLLER:PLAINTEXT",
		"inter.broker.listener.name=PLAINTEXT", "auto.create.topics.enable=false",

		// A single node, with small internal topics and few threads.
		"offsets.topic.replication.factor=1", "offsets.topic.num.partitions=1",
		"transaction.state.log.replication.factor=1", "transaction.state.log.min.isr=1", "transaction.state.log.num.partitions=1",
		"share.coordinator.state.topic.replication.factor=1", "share.coordinator.state.topic.min.isr=1",
		"num.network.threads=1", "num.io.threads=4", "background.threads=2", "log.index.size.max.bytes=65536",
		"log.cleaner.dedupe.buffer.size=4194304", "group.initial.rebalance.delay.ms=0",
		// A restarted broker cannot register until its previous session has expired.
		"broker.session.timeout.ms=6000", "broker.heartbeat.interval.ms=500",
	}, settings...)
	return k.WriteFile("server.properties", []byte(strings.Join(lines, "\n")+"\n"))
}
