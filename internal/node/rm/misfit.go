package rm

import "strings"

// A misfit is a payload that its handler cannot decode, or that has a field which the handler would drop.

// The headers about misfits. Fields are listed as tokens, separated by commas.
const (
	OnMisfitHeader      = "Assent-On-Misfit"      // request: Decline or Refuse
	IgnoreFieldsHeader  = "Assent-Ignore-Fields"  // request: the unknown fields that the handler may drop
	FieldsHeader        = "Assent-Fields"         // response: FieldsChecked; see Result.Checked
	DroppedFieldsHeader = "Assent-Dropped-Fields" // response: see Result.DroppedFields
)

// FieldsChecked is the only value of FieldsHeader.
const FieldsChecked = "checked"

// What a participant does with a misfit. Without either instruction, it drops the fields that it does not know.
const (
	Decline = "decline" // do nothing, and respond with 421, because another instance may fit
	Refuse  = "refuse"  // treat an unknown field as an invalid payload
)

const (
	// MaxUnknownFields is the most fields that a participant lists when it declines a payload.
	MaxUnknownFields   = 100
	maxFieldTokenBytes = 120
)

// IsFieldToken reports whether text is the percent-encoded path of a field, which is safe in a header.
func IsFieldToken(text string) bool {
	return text != "" && len(text) <= maxFieldTokenBytes && !strings.ContainsFunc(text, func(r rune) bool {
		return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && !strings.ContainsRune("_.-[]*%", r)
	})
}

// HasContract reports whether a participant is asked to judge the call's payloads. Only a service with an identity is,
// because any other may pass the headers on to a provider. A check is exempt: its refusal would abort a transaction
// whose client has committed.
func (c *Call) HasContract() bool {
	return c.Identity != "" && !c.Check && (c.Phase.IsAction() || c.Phase.DoesWork() && !c.Own)
}

// IsOpen reports whether the call continues a local transaction, which no other instance could do.
func (c *Call) IsOpen() bool { return c.Opened || c.Executed > 0 || c.First > 0 }

// IsExternal reports whether the call is for what the SDKs call an external action. Its provider may be slow, and only
// that provider knows what an earlier attempt has done.
func (c *Call) IsExternal() bool { return c.Unrecorded && c.Identity != "" }

// LastResort returns the instruction for a call that no other instance can take. A message must still be delivered,
// and an undo must not wait for a field that its action has dropped.
func (c *Call) LastResort() string {
	if !c.HasContract() || c.AfterCommit || c.Phase == Undo && !c.Checked {
		return ""
	}
	return Refuse
}
