package driver

import (
	"cmp"
	"slices"

	"github.com/assent-tx/assent/internal/protocol/evidence"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// maxPoolSize bounds a reported size, so that sums cannot overflow.
const maxPoolSize = 1 << 20

// servicePool is the pool of one instance of a service.
type servicePool struct {
	evidence.Pool
	service string
}

// oversizedPools returns the database servers that cannot accept all connections of their agents, for wire.Vitals.
func (d *Driver) oversizedPools() []wire.ServerPools {
	var pools []servicePool
	for _, service := range (verifierHost{d}).Services() {
		for _, instance := range service.EachInstance() {
			pools = append(pools, servicePool{d.files.of(service.Generation, cmp.Or(instance.Instance, wire.Nameless)).pool, service.Name})
		}
	}
	return oversized(pools)
}

// oversized adds up the pools of each server, and returns the sums that exceed its limit. The pools of a service must be adjacent.
func oversized(pools []servicePool) []wire.ServerPools {
	var sums []wire.ServerPools
	position := map[string]int{}
	for _, p := range pools {
		if p.Server == "" || p.Size <= 0 || p.ServerLimit <= 0 {
			continue
		}
		at, known := position[p.Server]
		if !known {
			at, position[p.Server] = len(sums), len(sums)
			sums = append(sums, wire.ServerPools{})
		}
		sum := &sums[at]
		if !known || sum.Services[len(sum.Services)-1] != p.service {
			sum.Services = append(sum.Services, p.service)
		}
		sum.Pools++
		sum.Connections += min(p.Size, maxPoolSize)
		sum.Limit = max(sum.Limit, p.ServerLimit) // the reports differ for a moment after the limit has changed
	}
	sums = slices.DeleteFunc(sums, func(sum wire.ServerPools) bool { return sum.Connections <= sum.Limit })
	return sums[:min(len(sums), maxProblemsOfKind)]
}
