package driver

// LockPartitions returns the number of a service's lock partitions, from this node's copy of the registry.
func (d *Driver) LockPartitions(service string) uint32 { return d.registry.Load().partitions(service) }
