// Package agent makes databases and queues participants in transactions, with no user code. It contains what
// all agents share. A database adds how it prepares and finishes branches, and a queue adds its actions.
//
//	Settings ──► Start (serve.go): listen ──► open the database, retrying while it is unreachable
//	Run          register as an instance of the service, renew that, and deregister before the listener closes
//	calls        over HTTP, or from the coordinator in the same process ──► Backend
//	sweep        (sweep.go) find orphaned branches, query the coordinator, and roll them back
//	rebind       (rebind.go) an operator moves the database to another coordinator
//
// To add an agent, write a package that implements Opener and Backend. Embed Connection in its settings, and use
// participant.Fence if it keeps records. Then add its Kind to the table in
// cmd/assent/agent.go. That table drives the command `assent agent NAME`, the "agents" section of the
// configuration file of `assent serve`, and the agents that run in that process.
package agent
