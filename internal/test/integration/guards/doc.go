// Package guards tests every path that acknowledges or decides against every unsafe state of its database, as one table
// for each engine. The state begins while the agent is running. A second table has every path that ends an orphan against every
// state of its mark.
package guards
