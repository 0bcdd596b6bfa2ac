package nats

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"sync"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/assent-tx/assent/internal/agent/publish"
	"github.com/assent-tx/assent/participant"
)

// A server's id, which is also its default name, changes with each start. The first agent of an account therefore
// stores an id, as the name of an empty stream. Only one stream can cover idSubject, so concurrent agents agree. A
// cluster replicates the names of its streams, so the id can be read while the stream's own server is down.
const (
	idSubject      = "$ASSENT.BROKER.ID"
	idStreamPrefix = "ASSENT_ID_"
)

// codeSubjectsOverlap is JetStream's error code for a stream whose subject belongs to another stream.
const codeSubjectsOverlap jetstream.ErrorCode = 10065

// creatingID serializes the creation of the id stream among the agents of one process. That covers agents that
// propose different names, as they do through different leaf nodes.
var creatingID sync.Mutex

// ID implements publish.Broker.
func (b *broker) ID() string {
	if b.idStream == "" {
		return publish.Unidentified
	}
	return "nats:" + strings.TrimPrefix(b.idStream, idStreamPrefix)
}

// identify reads the broker's id, and stores one if there is none. It leaves idStream empty if that is not allowed.
func (b *broker) identify(ctx context.Context, log *slog.Logger) error {
	server := b.connectedServer()
	name, err := b.client.streamOf(ctx, idSubject)
	var notCreated error
	if err == nil && name == "" {
		if name, err = b.proposeIDStream(ctx); err != nil {
			return err
		}
		creatingID.Lock()
		_, notCreated = b.client.api(ctx, "STREAM.CREATE."+name, map[string]any{
			"name": name, "subjects": []string{idSubject}, "max_bytes": 1024, // some accounts require a limit
			"description": "Identifies this broker to Assent's agents. Do not delete it.",
		})
		creatingID.Unlock()
		name, err = b.client.streamOf(ctx, idSubject)
	}
	_, denied := errors.AsType[*deniedError](notCreated)
	rejection, rejected := errors.AsType[*jetstream.APIError](notCreated)
	switch {
	case err != nil:
		return err
	case strings.HasPrefix(name, idStreamPrefix):
		b.idStream = name
		b.verified.Store(server)
	case name == "" && rejected && rejection.ErrorCode == codeSubjectsOverlap:
		return fmt.Errorf("another agent is storing the broker's id: %w", notCreated)
	case notCreated == nil, denied, rejected && rejection.Code != http.StatusServiceUnavailable:
		log.Warn("cannot identify the broker, so an agent for another one may not be rejected; create an empty stream "+
			idStreamPrefix+publish.NewID()+" for the subject "+idSubject, "error", notCreated)
	default:
		return fmt.Errorf("store the broker's id: %w", notCreated)
	}
	return nil
}

// proposeIDStream returns a name for the id stream, which is the same for all agents of an account at one server.
//
// Unlike a cluster, a single server serializes the creation of streams only by name. It may accept two names for
// idSubject at once, and drop one at its next restart, which looks like a replaced broker.
func (b *broker) proposeIDStream(ctx context.Context) (string, error) {
	user, _, err := b.client.describeUser(ctx)
	switch {
	case isUnreported(err), err == nil && user.Data.Account == "":
		return idStreamPrefix + publish.NewID(), nil // a name without the account could be another account's too
	case err != nil:
		return "", fmt.Errorf("look up the user's account: %w", err)
	}
	domain := cmp.Or(b.client.target.domain, user.Server.Domain)
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %q", user.Server.ID, user.Data.Account, domain))
	return fmt.Sprintf("%s%x", idStreamPrefix, sum[:8]), nil
}

func (b *broker) connectedServer() string { return b.client.current.Load().conn.ConnectedServerId() }

// checkID fails unless the connected server belongs to the registered broker. It makes a request only after the
// agent has connected to another server, or the server has restarted.
func (b *broker) checkID(ctx context.Context) error {
	server := b.connectedServer()
	if b.idStream == "" || server != "" && b.verified.Load() == server {
		return nil
	}
	// A cluster drops requests during an election, so do not wait for the whole timeout of the call.
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	switch name, err := b.client.streamOf(ctx, idSubject); {
	case err != nil:
		return fmt.Errorf("read the broker's id: %w", err)
	case name != b.idStream:
		return participant.Unavailable(fmt.Errorf("the stream %s is missing: %w", b.idStream, publish.ErrReplaced))
	}
	b.verified.Store(server)
	return nil
}
