package joint

import (
	"context"
	"errors"

	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// MaxListed limits the branches in a listing, so that their names fit into one response. A database with more fails to list.
const MaxListed = 4096

// ListFunc returns the joint commits that have a prepared branch in the database with a digest. The listing is complete, is
// made on the primary after the call has begun, and returns once the standbys have everything that preceded it.
type ListFunc = func(ctx context.Context, digest string) ([]txnid.ID, error)

// ErrUnregistered is the error of a ListFunc if no registered service has the digest.
var ErrUnregistered = errors.New("no registered service has that database")

// DisallowXA is the statement with which an operator declares that a MySQL database prepares no branches. The guard then rejects
// every branch, so an agent without XA_RECOVER_ADMIN has nothing to list. An agent with that privilege inserts the row again.
const DisallowXA = "DELETE FROM assent_watermark WHERE shards = -12"

// ValidDigest reports whether s can be the Digest of a Database.
func ValidDigest(s string) bool { return isHex(s, digestDigits) }
