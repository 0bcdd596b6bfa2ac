package findings

import (
	"maps"
	"slices"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// fieldsDropped reports the services that have dropped fields of messages. The TypeScript SDK reports a rounded number
// in the same way, so each text must hold for both causes.
func (s *Snapshot) fieldsDropped() (all []Finding) {
	byService := map[string][]wire.DroppedFields{}
	for i := range s.Vitals {
		for _, d := range s.Vitals[i].DroppedFields {
			byService[d.Service] = append(byService[d.Service], d)
		}
	}
	for _, service := range slices.Sorted(maps.Keys(byService)) {
		var actions []string
		for _, d := range byService[service] {
			actions = append(actions, d.Action)
		}
		slices.Sort(actions)
		latest := slices.MaxFunc(byService[service], func(a, b wire.DroppedFields) int { return a.At.Compare(b.At) })
		all = append(all, Finding{
			Kind: FieldsDropped, Severity: Notice, Subject: service, LastError: latest.Action + " has dropped or rounded " + latest.Fields,
			Cause:       service + " has taken messages with fields that it does not know, or with numbers that it rounds",
			Affected:    []Affected{{Text: "Messages for " + joinNames(slices.Compact(actions)) + " ran with those fields dropped or rounded."}},
			NotAffected: "The messages were delivered. Operations and actions with an undo refuse such fields.",
			Outlook:     "This clears an hour after the last such message.",
			Remedies: []Remedy{
				{Case: "The handler needs the fields", Advice: "Deploy a version that knows them, and repair what the earlier messages have written."},
				{Case: "The handler ignores them on purpose", Advice: "Give it an open type."},
				{Case: "TypeScript has rounded their numbers", Advice: "Send strings."},
			},
		})
	}
	return all
}
