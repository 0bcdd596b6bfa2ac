// Package local tests local commits end to end: the Go client, a coordinator, the agents and their databases.
package local
