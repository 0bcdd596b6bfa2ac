package txn

import "slices"

// Joint commits bypass the log, which records only whether an instance supports them (Service.JointCommits). No rule of
// Apply depends on that.

// jointCommits returns JointCommits as a tagged field of a PUT_SERVICE.
func (v *Service) jointCommits() tail {
	if !v.JointCommits {
		return nil
	}
	return tail{{tagServiceJointCommits, nil}}
}

// appendJointCommits appends JointCommits for a service and its instances. From snapshot version 21 on, these flags follow
// the ordering of the actions.
func appendJointCommits(dst []byte, v *Service) []byte {
	for _, o := range slices.Concat([]*Service{v}, v.Instances) {
		dst = flag(dst, o.JointCommits)
	}
	return dst
}

func (r *reader) serviceWithJointCommits() *Service {
	v := r.serviceWithOrdering()
	for _, o := range slices.Concat([]*Service{v}, v.Instances) {
		o.JointCommits = r.bool()
	}
	return v
}
