// Package cleanup describes a participant's failure to delete the records of forgotten transactions. The participant
// reports it in its listing of prepared branches, and the coordinator turns it into a finding.
package cleanup

import "time"

// Failure is the member "cleanup_failure" of a listing. The zero value means that the clean-up works.
type Failure struct {
	AgeMs int64  `json:"age_ms"` // since the first of the failures in a row; an age does not depend on the service's clock
	Error string `json:"error"`  // of the latest attempt
}

// FailingSince returns the Failure of a clean-up whose latest attempt has failed with err.
func FailingSince(first time.Time, err error) Failure {
	return Failure{AgeMs: max(time.Since(first).Milliseconds(), 1), Error: err.Error()}
}

// Older returns the failure that has lasted longer.
func (f Failure) Older(other Failure) Failure {
	if other.AgeMs > f.AgeMs {
		return other
	}
	return f
}

// Source is embedded by a resource that cleans up. It adds nothing to the resource's API.
type Source struct{ read func() Failure }

// NewSource returns a Source that calls read.
func NewSource(read func() Failure) Source { return Source{read} }

func (s Source) cleanupReader() func() Failure { return s.read }

// Of returns the current failure of a resource that embeds a Source.
func Of(resource any) Failure {
	if s, ok := resource.(interface{ cleanupReader() func() Failure }); ok && s.cleanupReader() != nil {
		return s.cleanupReader()()
	}
	return Failure{}
}
