package txn

import (
	"math"
	"strconv"

	"github.com/assent-tx/assent/internal/protocol/reason"
)

// A service may declare how many calls a second it accepts. This package only stores that rate; package flow paces the
// calls. The rate belongs to the whole service, not to an instance. A registration that omits the rate keeps it, because
// an operator usually declares it, and the service's instances register without knowing it.

// RateChange says what a PUT_SERVICE does to the declared rate. Its values are stored in the log.
type RateChange uint8

// The changes.
const (
	KeepRate    RateChange = iota // the registration omits the rate
	SetRate                       // Service.CallsPerSecond replaces the rate
	SetOnlyRate                   // likewise, and the rest of the registration stays as it is
)

// declaredRate returns the change of the rate as a tagged field of a PUT_SERVICE.
func (v *Service) declaredRate() (fields tail) {
	if v.RateChange != KeepRate {
		fields = append(fields, field{tagServiceRate, appendRate([]byte{byte(v.RateChange)}, v)})
	}
	return fields
}

func (r *reader) declaredRate(v *Service) {
	r.field(tagServiceRate, func() {
		if v.RateChange = RateChange(r.byte()); v.RateChange != SetRate && v.RateChange != SetOnlyRate {
			r.fail("an unknown change of a rate")
		}
		v.CallsPerSecond = r.rate()
	})
}

// appendRate appends the declared rate. From snapshot version 18 on, it follows a service's response rules.
func appendRate(dst []byte, v *Service) []byte { return uv(dst, math.Float64bits(v.CallsPerSecond)) }

func (r *reader) rate() float64 {
	rate := math.Float64frombits(r.uint())
	if rate < 0 || math.IsNaN(rate) || math.IsInf(rate, 0) {
		r.fail("an invalid rate")
	}
	return rate
}

func (r *reader) serviceWithRate() *Service {
	v := r.serviceWithResponseRules()
	v.CallsPerSecond = r.rate()
	return v
}

// inheritRate keeps the rate of the previous entry, old, unless the registration v sets a rate. old may be nil.
func (v *Service) inheritRate(old *Service) {
	if v.RateChange == KeepRate && old != nil {
		v.CallsPerSecond = old.CallsPerSecond
	}
	v.RateChange = KeepRate
}

// applyOnlyRate changes the declared rate of a registered service, and nothing else.
func (s *State) applyOnlyRate(put *Service) {
	old := s.services[put.Name]
	if old == nil {
		s.emit(Effect{Kind: EffectServiceRejected, Name: put.Name, Reason: reason.UnknownService})
		return
	}
	v := *old
	v.CallsPerSecond = put.CallsPerSecond
	s.storeService(&v)
	s.emit(Effect{Kind: EffectServicePut, Name: v.Name, Service: &v})
}

// DescribeRateChange describes how the registration v changes the rate of old, as in "calls a second from 5 to 10". It
// returns "" if the rate stays. old may be nil.
func (v *Service) DescribeRateChange(old *Service) string {
	var before float64
	if old != nil {
		before = old.CallsPerSecond
	}
	if v.RateChange == KeepRate || v.CallsPerSecond == before {
		return ""
	}
	return "calls a second from " + describeRate(before) + " to " + describeRate(v.CallsPerSecond)
}

func describeRate(callsPerSecond float64) string {
	if callsPerSecond == 0 {
		return "unlimited"
	}
	return strconv.FormatFloat(callsPerSecond, 'f', -1, 64)
}
