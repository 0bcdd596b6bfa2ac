package findings

import "github.com/assent-tx/assent/internal/protocol/problem"

// streamsUnusable reports the NATS streams whose settings have made their agent refuse a message.
func (s *Snapshot) streamsUnusable() (all []Finding) {
	for _, u := range s.problems(problem.UnusableStreams) {
		all = append(all, Finding{
			Kind: StreamUnusable, Severity: Warning, Subject: u.Service, LastError: u.Error,
			Cause:       u.Service + " refuses all messages for " + count(u.Count, "stream"),
			Affected:    []Affected{{Text: "Transactions with a message for " + joinNames(u.Names) + " abort. Committed messages wait."}},
			NotAffected: "Messages for other streams.",
			Outlook:     "This clears once the stream is corrected or deleted, or an hour after its last refusal.",
			Remedies:    []Remedy{{Case: "Its settings are unsuitable", Advice: "Correct what the error names."}},
		})
	}
	return all
}
