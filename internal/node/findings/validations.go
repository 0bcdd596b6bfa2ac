package findings

import "github.com/assent-tx/assent/internal/protocol/wire"

// minFailedValidations is how many validations in a row must have failed. Fewer are noise.
const minFailedValidations = 10

// validationsSkipped reports a service whose messages are accepted without their validation.
func validationsSkipped(v *wire.Service) []Finding {
	recent, name := &v.Health.Recent, v.Name
	f := Finding{
		Kind: ValidationsSkipped, Severity: Notice, Subject: name,
		Cause:       "Messages to " + name + " are accepted without their validation",
		NotAffected: "Valid messages are still delivered. An invalid one stays in the outbox instead of aborting its transaction.",
		Outlook:     "This clears within a minute after the last skipped validation.",
	}
	if n := recent.UnsentValidations; n > 0 {
		f.Severity = Warning
		f.Affected = append(f.Affected, Affected{Text: count(n, "validation") + " could not be sent in time in the last minute."})
		f.Remedies = append(f.Remedies, unsentValidationsRemedy(v))
	}
	// If the service's other calls fail too, its outage has a finding of its own.
	if n := recent.FailedValidations; n >= minFailedValidations && v.Health.Failures == 0 {
		f.Affected = append(f.Affected, Affected{Text: count(n, "validation") + " got no usable response in the last minute."})
		f.Remedies = append(f.Remedies, Remedy{
			Case: "Its validate URL fails or is slow", Advice: "Make it accept or refuse each message within a second.",
			Command: "assent service get " + name, Action: ShowService, Target: name,
		})
	}
	if len(f.Affected) == 0 {
		return nil
	}
	return []Finding{f}
}

func unsentValidationsRemedy(v *wire.Service) Remedy {
	if v.DeclaredRate() == 0 {
		return Remedy{Case: "Validations use all its call slots", Advice: "Make its validate URL faster, or raise its max_in_flight."}
	}
	return Remedy{
		Case:    "Its declared rate of " + formatRate(v.DeclaredRate()) + " is the limit",
		Advice:  "Each message needs two calls. Send less, or spread bursts out. Raise the rate only if its provider allows more.",
		Command: "assent service put " + v.Name + " --calls-per-second N",
		Action:  SetRate, Target: v.Name,
	}
}
