// Package isolation tests concurrent interactive transactions across two databases: they show no isolation anomaly, and
// they do not stall at the agents' limits on open branches.
package isolation
