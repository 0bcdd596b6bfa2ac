package findings

import (
	"cmp"
	"slices"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

const (
	expiryWarning  = wire.MaxCertificateNotice
	expiryCritical = 2 * day
)

// certificates reports the earliest of the node's certificates that expire soon or have expired.
func (s *Snapshot) certificates(v *wire.Vitals) []Finding {
	due := slices.DeleteFunc(slices.Clone(v.Certificates), func(c wire.Certificate) bool {
		return c.Expires.Sub(s.At) >= cmp.Or(c.Notice, expiryWarning)
	})
	if len(due) == 0 {
		return nil
	}
	c := slices.MinFunc(due, func(a, b wire.Certificate) int { return a.Expires.Compare(b.Expires) })
	f := s.expiring(v.Name, "The "+c.Use+" certificate of node "+v.Name, c.Expires)
	f.Remedies = renewals("the node", "assent secure cert FOLDER --node "+v.Name)
	return []Finding{f}
}

// presentedCertificates reports each service and client whose certificate is about to expire, as any node has seen it.
func (s *Snapshot) presentedCertificates() (all []Finding) {
	var seen []wire.PresentedCertificate
	for i := range s.Vitals {
		seen = append(seen, s.Vitals[i].Presented...)
	}
	slices.SortStableFunc(seen, func(a, b wire.PresentedCertificate) int { return a.Expires.Compare(b.Expires) })
	reported := map[string]bool{}
	for _, c := range seen {
		subject := c.Use + " " + c.Holder
		if reported[subject] {
			continue
		}
		reported[subject] = true
		which, command := "The certificate of "+subject, "assent secure cert FOLDER --client NAME=SUBJECT"
		if c.Use == wire.ServiceCertificate {
			which, command = which+" at "+c.Address, "assent secure cert FOLDER --service "+c.Holder+"=HOST"
		}
		f := s.expiring(subject, which, c.Expires)
		f.Remedies = renewals("each instance", command)
		f.Outlook = "This clears about a minute after its last use, once the " + c.Use + " has connected with a new one."
		all = append(all, f)
	}
	return all
}

func (s *Snapshot) expiring(subject, which string, expires time.Time) Finding {
	left := expires.Sub(s.At)
	f := Finding{
		Kind: CertificateExpires, Severity: Warning, Subject: subject, Cause: which + " expires in " + FormatDuration(left),
		Outlook:  needsOperator,
		Affected: []Affected{{Text: "After that, new connections that depend on it will fail."}},
	}
	if left < expiryCritical {
		f.Severity = Critical
	}
	if left <= 0 {
		f.Since, f.Cause, f.Affected[0].Text = expires, which+" expired "+FormatDuration(-left)+" ago", "New connections that depend on it fail."
	}
	return f
}

func renewals(where, command string) []Remedy {
	return []Remedy{
		{Case: "Assent issued it", Advice: "Renew it, and copy the files to " + where + ". No restart is needed.", Command: command},
		{
			Case:   "It is a CA certificate, or was issued elsewhere",
			Advice: "Get a new one, and replace the file. Check the whole chain: an intermediate CA may be what expires.",
		},
	}
}
