// Package overload tests the real driver, shards and call queues under arrivals that do not wait for responses. The
// log and the services are models, and time is virtual, so minutes of load take moments and do not depend on the machine.
package overload
