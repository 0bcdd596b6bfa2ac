package txn

import "slices"

// The traits of an instance are the fields Service.Zone and Service.OwnWatermark. No rule of Apply depends on them.
// Traits are stored per instance. So an instance of an older version, which sends no traits, neither inherits nor
// erases the traits of another instance.

// traits encodes Zone and OwnWatermark as tagged fields of a PUT_SERVICE. Of the kinds of PUT_SERVICE, only
// kindPutBroker can have tagged fields.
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

// appendTraits appends Zone and OwnWatermark for a service and for each of its instances. From snapshot version 15 on,
// this data follows the service's Verification.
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
