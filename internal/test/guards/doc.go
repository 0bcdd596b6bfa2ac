// Package guards tests every path that acknowledges or decides against every unsafe state of its database, as one table
// for each engine. The state begins while the agent is running.
package guards
