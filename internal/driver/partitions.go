package driver

// LockPartitions returns the number of a service's lock partitions, from this node's copy of the registry.
func (n *Node) LockPartitions(service string) uint32 { return n.registry.Load().partitions(service) }
