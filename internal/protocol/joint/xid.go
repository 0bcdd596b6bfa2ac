package joint

import (
	"fmt"
	"strings"
)

// XAFormat is the formatID of every XID: "ASNJ". Agents that do not know it ignore such a branch.
const XAFormat = 0x41534e4a

const (
	idDigits        = 32
	qualifierDigits = 32
)

// XID is the name of a branch that MySQL has prepared. Each half of an XID has only 64 bytes, so the Name has no more of its
// decider than the cluster and the DeciderDigest.
type XID struct {
	Name
	// Qualifier identifies the database on its server. The Branch cannot, because a renamed copy has the same digest.
	Qualifier string
}

func (x XID) gtrid() string { return x.Decider.Cluster + strings.ReplaceAll(x.ID, "-", "") }
func (x XID) bqual() string { return x.Qualifier + ":" + x.Branch + ":" + x.DeciderDigest }

// String returns the gtrid followed by the bqual, like the column data of XA RECOVER.
func (x XID) String() string { return x.gtrid() + x.bqual() }

// Literal returns the XID as statements have it.
func (x XID) Literal() string { return fmt.Sprintf("X'%x',X'%x',%d", x.gtrid(), x.bqual(), XAFormat) }

// GtridBytes is the length of the first half of every XID.
const GtridBytes = clusterDigits + idDigits

// ParseXID is the inverse of XID.String. Any database client can prepare a transaction, so ParseXID validates its input.
func ParseXID(data string) (XID, bool) {
	if len(data) < GtridBytes {
		return XID{}, false
	}
	cluster, digits, parts := data[:clusterDigits], data[clusterDigits:GtridBytes], strings.Split(data[GtridBytes:], ":")
	id := strings.Join([]string{digits[:8], digits[8:12], digits[12:16], digits[16:20], digits[20:]}, "-")
	if !ValidCluster(cluster) || !validID(id) ||
		len(parts) != 3 || !isHex(parts[0], qualifierDigits) || !ValidDigest(parts[1]) || !ValidDigest(parts[2]) {
		return XID{}, false
	}
	return XID{Name{Decider: Database{Cluster: cluster}, DeciderDigest: parts[2], ID: id, Branch: parts[1]}, parts[0]}, true
}
