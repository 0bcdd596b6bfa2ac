// Package own tests own branches end to end: the Go client, a coordinator, the agent and PostgreSQL.
package own
