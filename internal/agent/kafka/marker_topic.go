package kafka

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// configError is a problem with Kafka's configuration that waiting does not solve.
type configError struct{ error }

func configErrorf(format string, args ...any) error { return configError{fmt.Errorf(format, args...)} }

// openMarkerTopic creates the marker topic if it is missing, checks that it will keep the markers, and
// remembers its id.
func (ts *topics) openMarkerTopic(ctx context.Context) error {
	t, err := ts.lookup(ctx, ts.marker)
	if errors.Is(err, kerr.UnknownTopicOrPartition) {
		if err := ts.createMarkerTopic(ctx); err != nil {
			return err
		}
		for attempt := 1; err != nil && attempt < 8; attempt++ { // the brokers learn of a new topic asynchronously
			if !sleep(ctx, retryDelay(attempt, time.Second)) {
				return ctx.Err()
			}
			t, err = ts.lookup(ctx, ts.marker)
		}
	}
	if err := ts.checkMarkerTopic(t, err); err != nil {
		return err
	}
	ts.markerID = t.id
	return nil
}

// checkMarkerTopic checks the results of a lookup of the marker topic.
func (ts *topics) checkMarkerTopic(t *topic, err error) error {
	switch {
	case errors.Is(err, kerr.TopicAuthorizationFailed),
		err == nil && (!t.allows(kmsg.ACLOperationRead) || !t.allows(kmsg.ACLOperationWrite) || t.settings == nil):
		return configErrorf("the agent's Kafka user needs the permissions Read, Write and DescribeConfigs on the marker topic %q", ts.marker)
	case err != nil:
		return fmt.Errorf("look up the marker topic %q: %w", ts.marker, err)
	case t.settings["cleanup.policy"] != "compact":
		return configErrorf("the marker topic %q has cleanup.policy=%s, which loses markers: set it to compact, or choose another --marker-topic",
			ts.marker, t.settings["cleanup.policy"])
	case len(t.partitions) < laneCount:
		return configErrorf("the marker topic %q has %d partitions: give it %d, or choose another --marker-topic",
			ts.marker, len(t.partitions), laneCount)
	}
	return nil
}

func (ts *topics) createMarkerTopic(ctx context.Context) error {
	// While a Kafka cluster starts, its list of brokers is incomplete. So first look for the transaction coordinator:
	// Kafka creates its transaction log only once there are enough brokers for all of that log's replicas.
	if err := findCoordinator(ctx, ts.client, ts.transactionalID(0)); err != nil {
		return err
	}
	admin := kadm.NewClient(ts.client)
	cluster, err := admin.BrokerMetadata(ctx)
	if err != nil {
		return fmt.Errorf("list the brokers: %w", err)
	}
	if len(cluster.Brokers) == 0 {
		return errors.New("the cluster has no brokers yet")
	}
	// Kafka's default replication factor is 1, even in a cluster.
	replicas, inSync := min(max(len(cluster.Brokers), transactionLogReplicas(ctx, admin)), 3), "1"
	if replicas == 3 {
		inSync = "2"
	}
	_, err = admin.CreateTopic(ctx, laneCount, int16(replicas), map[string]*string{
		"cleanup.policy": new("compact"), "min.insync.replicas": &inSync, "unclean.leader.election.enable": new("false"),
		// An agent reads the whole topic when it starts, so have Kafka compact the topic soon. The retention of
		// tombstones also applies to abort records, which a replica that is catching up must not miss.
		"segment.ms": new("600000"), "segment.bytes": new("67108864"), "delete.retention.ms": new("3600000"),
	}, ts.marker)
	switch failure, ok := errors.AsType[*kerr.Error](err); {
	case err == nil, errors.Is(err, kerr.TopicAlreadyExists):
		return nil
	case errors.Is(err, kerr.InvalidReplicationFactor):
		return fmt.Errorf("the marker topic %q needs %d brokers: %w", ts.marker, replicas, err)
	case ok && !failure.Retriable:
		return configErrorf("cannot create the marker topic %q: %w; create it yourself, with %d partitions and cleanup.policy=compact",
			ts.marker, err, laneCount)
	}
	return fmt.Errorf("create the marker topic %q: %w", ts.marker, err)
}

// transactionLogReplicas returns the replication factor of Kafka's transaction log. That factor is a lower bound of the
// cluster's size, even while some brokers are restarting. The result is 0 if the agent may not see the transaction log.
func transactionLogReplicas(ctx context.Context, admin *kadm.Client) int {
	const name = "__transaction_state"
	cluster, _ := admin.Metadata(ctx, name) // empty after an error
	return cluster.Topics[name].Partitions.NumReplicas()
}

func (ts *topics) transactionalID(partition int32) string {
	return fmt.Sprintf("%s-%d", ts.marker, partition)
}

// sleep reports whether d has passed before ctx is done.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}
