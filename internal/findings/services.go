package findings

import (
	"fmt"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/rm"
	"github.com/assent-tx/assent/internal/wire"
)

const (
	minFailures = 2                // in a row; one is noise
	restartTime = 30 * time.Second // a service that is away no longer may just be restarting
	overdue     = time.Minute      // for a decision to be acknowledged

	keepsAsking = "Assent keeps asking."
)

// trouble is the one cause that stands for all that is wrong with a service; empty: nothing is.
func trouble(h *wire.ServiceHealth, now time.Time) Kind {
	failing := h.Failures >= minFailures
	switch {
	case failing && h.Cause == rm.SignatureRefused:
		return ServiceRefusing
	case h.Stuck > 0 && (!failing || answersErrors(h) && h.InDoubt <= h.Stuck):
		return UndoStuck
	case failing:
		return ServiceSilent
	case h.InDoubt > 0 && now.Sub(h.InDoubtSince) >= overdue:
		return NotDelivered
	}
	return ""
}

func answersErrors(h *wire.ServiceHealth) bool { return strings.HasPrefix(h.LastError, "status ") }

func (s *Snapshot) ofServices(w *waits) (all []Finding) {
	for i := range s.Services {
		v := &s.Services[i]
		switch kind := trouble(&v.Health, s.At); kind {
		case "":
		case ServiceSilent, ServiceRefusing:
			all = append(all, s.failing(kind, v, w))
		default:
			all = append(all, s.owing(kind, v, w))
		}
	}
	return all
}

func wake(service, when, advice string) Way {
	return Way{Case: when, Advice: advice, Command: "assent service wake " + service, Action: Wake, Target: service}
}

func settle(service, when, advice string) Way {
	return Way{Case: when, Advice: advice, Command: "assent txn settle ID BRANCH OUTCOME --reason TEXT", Action: Settle, Target: service}
}

// failing is about a service with which no call succeeds.
func (s *Snapshot) failing(kind Kind, v *wire.Service, w *waits) Finding {
	h, name := &v.Health, v.Name
	f := Finding{
		Kind: kind, Severity: Warning, Subject: name, Since: h.FailingSince, Said: h.LastError, NextTry: h.RetryAt, Outlook: keepsAsking,
		NotAffected: "Transactions without " + name + ", unless they need a key of one that is held up. No decision is lost.",
	}
	if h.InDoubt > 0 {
		f.Affected = append(f.Affected, transactions(h.InDoubt, "is", "are", "decided, but "+name+" is not told.", Filter{List: Transactions, Service: name, State: "in_doubt"}))
	}
	preparing := s.samples[name]
	var ids []string
	for i := range preparing.Transactions {
		ids = append(ids, preparing.Transactions[i].ID)
	}
	if len(ids) > 0 {
		f.Affected = append(f.Affected, transactions(len(ids), "is", "are", "not decided yet.", Filter{List: Transactions, Service: name, State: "preparing"}).ofPage(preparing.NextPageToken))
	}
	queued := w.behind(name, w.at[name], ids)
	f.Affected = append(f.Affected, queued...)
	if h.Outbox > 0 {
		f.Affected = append(f.Affected, Affected{What: count(h.Outbox, "action"), Text: plural(h.Outbox, "waits", "wait") + " in the outbox.", Filter: Filter{List: Transactions, Service: name, State: "outbox"}})
	}
	if len(queued) > 0 || s.At.Sub(f.Since) >= restartTime {
		f.Severity = Critical
	}

	const then = " It is then told everything by itself."
	switch {
	case kind == ServiceRefusing:
		f.Cause = name + " has refused Assent's calls for " + s.age(f.Since)
		f.Ways = []Way{
			{Case: "It has another key", Advice: "Give it the key that the nodes sign with.", Command: "assent service key " + name + " --signing-keys FILE"},
			wake(name, "Its key is right", "Check its clock, and the credential or certificate that it expects."+then),
		}
	case answersErrors(h):
		f.Cause = name + " has answered only with errors for " + s.age(f.Since)
		f.Ways = []Way{wake(name, "It is broken", "Look at its log, and repair it."+then)}
	default:
		f.Cause = name + " has not answered for " + s.age(f.Since)
		f.Ways = []Way{wake(name, "It is down", "Start it."+then)}
		if strings.Contains(h.LastError, "x509:") {
			f.Ways[0] = wake(name, "Its certificate is not accepted", "Renew it, or name its authority in --participant-ca."+then)
		}
	}
	moved := Way{Case: "It has moved", Advice: "Give its new address.", Action: ChangeAddress, Target: name}
	if len(f.Affected) == 0 && v.OpenTransactions == 0 { // nobody calls it, so it may long be well
		f.Severity, f.Cause = Notice, "The last calls to "+name+" failed"
		f.NotAffected, f.Outlook = "It owes nothing, and nobody waits for it.", "The next transaction that names it will ask it again."
		f.Ways = []Way{
			{Case: "It is still needed", Advice: "Make sure that it runs and accepts Assent's calls."},
			moved,
			{Case: "It is gone for good", Advice: "Remove its registration.", Command: "assent service delete " + name},
		}
		return f
	}
	f.Ways = append(f.Ways, moved, settle(name, "It is gone for good", "Settle what it owes by hand. This frees the keys."))
	return f
}

// owing is about a service that does not end certain branches, whatever it does with others.
func (s *Snapshot) owing(kind Kind, v *wire.Service, w *waits) Finding {
	h, name := &v.Health, v.Name
	f := Finding{
		Kind: kind, Severity: Critical, Subject: name, Since: h.InDoubtSince, Said: h.LastError, NextTry: h.RetryAt, Outlook: keepsAsking,
		NotAffected: "No decision is lost.",
		Ways:        []Way{wake(name, "It can be repaired", "Look at its log, and remove what stands in the way.")},
	}
	if kind == UndoStuck {
		f.Cause = fmt.Sprintf("%s keeps failing to undo %s", name, count(h.Stuck, "action"))
		f.Affected = []Affected{{What: count(h.Stuck, "action"), Text: plural(h.Stuck, "stays", "stay") + " done in spite of an abort.", Filter: Filter{List: Transactions, Service: name, State: "stuck"}}}
		f.Ways = append(f.Ways, settle(name, "It will never succeed", "Undo the action by hand, then settle it."))
	} else {
		f.Cause = name + " has not confirmed a decision for " + s.age(f.Since)
		f.Affected = []Affected{transactions(h.InDoubt, "is", "are", "decided, but not finished at "+name+".", Filter{List: Transactions, Service: name, State: "in_doubt"})}
		f.Ways = append(f.Ways, settle(name, "It will never succeed", "Put its data right by hand, then settle the branch. This frees its keys."))
	}
	var ids []string
	for _, t := range s.samples[name].Transactions {
		for _, b := range t.Branches {
			if b.Service == name && (b.State == "stuck" || b.State == "committing" || b.State == "rolling_back" || b.State == "refused" && b.LastError != "") {
				ids = append(ids, t.ID)
				if f.Said == "" { // each call that succeeds clears that of the service
					f.Said = b.LastError
				}
			}
		}
	}
	f.Affected = append(f.Affected, w.behind(name, nil, ids)...)
	return f
}
