package txn

import "slices"

// The traits of an instance are its zone, and whether it has its own watermark. No rule of Apply depends on them. Each
// instance states its own, so an older instance neither inherits nor erases those of another.

// traits returns the traits as tagged fields of a PUT_SERVICE. Only kindPutBroker has such fields.
func (v *Service) traits() (fields tail) {
	if v.Zone != "" {
		fields = append(fields, field{tagServiceZone, str(nil, v.Zone)})
	}
	if v.OwnWatermark {
		fields = append(fields, field{tagServiceOwnWatermark, nil})
	}
	return fields
}

func (r *reader) traits(v *Service) {
	r.field(tagServiceZone, func() { v.Zone = r.string() })
	r.field(tagServiceOwnWatermark, func() { v.OwnWatermark = true })
}

// appendTraits appends what follows each service's verification in a snapshot, from version 15.
func appendTraits(dst []byte, v *Service) []byte {
	for _, o := range slices.Concat([]*Service{v}, v.Instances) {
		dst = flag(str(dst, o.Zone), o.OwnWatermark)
	}
	return dst
}

func (r *reader) serviceWithTraits() *Service {
	v := r.serviceWithVerification()
	for _, o := range slices.Concat([]*Service{v}, v.Instances) {
		o.Zone = r.string()
		o.OwnWatermark = r.bool()
	}
	return v
}
