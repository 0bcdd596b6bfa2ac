package cluster

// LockPartitions returns the number of a service's lock partitions, as far as this node knows it. It returns 1
// if the cluster has only one shard, where partitions have no effect.
func (c *Cluster) LockPartitions(service string) uint32 {
	r := c.running.Load()
	if r == nil || r.driver.Shards() == 1 {
		return 1
	}
	return r.driver.LockPartitions(service)
}
