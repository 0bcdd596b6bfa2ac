//go:build !previouslevel

package txn

// Level is the highest level that this binary supports and announces.
const Level = levelTop
