package txn

import "slices"

// Joint commits bypass the log, which records only whether an instance supports them (Service.JointCommits and JointXA).
// No rule of Apply depends on that.

// jointCommits returns JointCommits and JointXA as tagged fields of a PUT_SERVICE.
func (v *Service) jointCommits() (fields tail) {
	if v.JointCommits {
		fields = append(fields, field{tagServiceJointCommits, nil})
	}
	if v.JointXA {
		fields = append(fields, field{tagServiceJointXA, nil})
	}
	return fields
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

// appendJointXA is like appendJointCommits, whose flags it follows from snapshot version 22 on.
func appendJointXA(dst []byte, v *Service) []byte {
	for _, o := range slices.Concat([]*Service{v}, v.Instances) {
		dst = flag(dst, o.JointXA)
	}
	return dst
}

func (r *reader) serviceWithJointXA() *Service {
	v := r.serviceWithJointCommits()
	for _, o := range slices.Concat([]*Service{v}, v.Instances) {
		o.JointXA = r.bool()
	}
	return v
}
