package driver

import "github.com/assent-tx/assent/internal/node/rm"

// Endpoint returns a service's endpoint from this node's copy of the registry, or nil if the service is not in it.
// The result must not be modified.
func (d *Driver) Endpoint(service string) *rm.Endpoint {
	if e := d.registry.Load().find(service); e != nil {
		return &e.endpoint
	}
	return nil
}
