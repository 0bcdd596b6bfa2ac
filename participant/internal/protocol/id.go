package protocol

import (
	"encoding/hex"
	"strconv"
	"strings"
	"time"
)

// BranchKey identifies a branch within its cluster.
type BranchKey struct {
	Transaction string
	Branch      uint32
}

// Home is a shard of the coordinator.
type Home struct{ Shard, Shards uint32 }

// MaxShards follows from the 12 bits of an id that select its home shard.
const MaxShards = 4096

// ValidID reports whether s is a UUIDv7 in canonical form.
func ValidID(s string) bool {
	if len(s) != 36 || s[14] != '7' || !strings.Contains("89ab", s[19:20]) {
		return false
	}
	for i := range len(s) {
		switch c := s[i]; {
		case i == 8 || i == 13 || i == 18 || i == 23:
			if c != '-' {
				return false
			}
		case (c < '0' || c > '9') && (c < 'a' || c > 'f'):
			return false
		}
	}
	return true
}

// ValidCluster reports whether s is a cluster id.
func ValidCluster(s string) bool {
	return len(s) == 32 && strings.Trim(s, "0123456789abcdef") == ""
}

// RandA returns the 12 bits of a valid id that, modulo the shard count, select its home shard.
func RandA(id string) uint32 {
	b, _ := hex.DecodeString("0" + id[15:18])
	return uint32(b[0])<<8 | uint32(b[1])
}

// TimeOf returns the time in an id or a watermark, or the Unix epoch if it has none.
func TimeOf(id string) time.Time {
	digits := strings.Replace(id[:min(len(id), 13)], "-", "", 1)
	ms, _ := strconv.ParseInt(digits, 16, 64)
	return time.UnixMilli(ms)
}
