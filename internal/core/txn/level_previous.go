//go:build previouslevel

package txn

// Level is one below the highest level in the source. This build stands in for the previous version, so that
// two builds can test a mixed-version cluster.
const Level = levelTop - 1
