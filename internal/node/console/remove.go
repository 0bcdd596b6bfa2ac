package console

import (
	"context"
	"time"

	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// removeTimeout limits the wait for open transactions: those of a lost service never end on their own.
const removeTimeout = 3 * time.Second

func previewRemove(ctx context.Context, v *pageRequest) (view, error) {
	s, err := v.formService(ctx)
	if err != nil {
		return view{}, err
	}
	title := "Drain and remove " + s.Name
	if s.State != wire.ServiceActive {
		return view{}, alreadyDone("%s has stopped accepting new work. %s", s.Name, removalOutlook(&s))
	}
	f := &form{
		Lead:   "New transactions that need it are rejected immediately, so they take no locks. If it comes back, it has to register again.",
		Button: "Remove service", Final: true,
	}
	f.add(effect{N: 1, Text: "registration is removed as soon as nothing is open there."})
	f.add(countedEffect(s.OpenTransactions, "open transaction still has", "open transactions still have", "to end or be settled."))
	messages, err := v.pendingMessagesEffect(ctx, &s)
	f.add(messages)
	return view{Title: title, Data: f}, err
}

// pendingMessagesEffect names the messages in a service's outbox, which delay its removal although no transaction is open.
func (v *pageRequest) pendingMessagesEffect(ctx context.Context, s *wire.Service) (effect, error) {
	e := countedEffect(s.Health.Outbox, "pending message still has", "pending messages still have", "to be delivered or dropped.")
	if e.N == 0 || !v.May("ListTransactions") {
		return e.withWarning(), nil
	}
	list, err := v.api.Transactions(ctx, wire.ListQuery{State: wire.ListOutbox, Service: s.Name, PageSize: shownItems})
	for _, t := range list.Transactions {
		for _, b := range t.Branches {
			if b.Service != s.Name || pendingKindOf(&t, &b) != pendingAction || len(e.Items) == shownItems {
				continue
			}
			item := idLink(t.ID) + " " + asCode(branch{&b}.fullName())
			if b.State == wire.BranchWaiting && b.RetryAt.After(v.Now) {
				item += markup(", due in %s", formatDuration(b.RetryAt.Sub(v.Now)))
			}
			e.Items = append(e.Items, "<span>"+item+"</span>")
		}
	}
	e.Link = link("transactions", "state", wire.ListOutbox, "service", s.Name)
	return e.withWarning(), err
}

// removalOutlook says what a draining service is waiting for.
func removalOutlook(s *wire.Service) string {
	if s.Health.Outbox == 0 {
		return "It will be removed once nothing is open there."
	}
	text := "It will be removed once " + count(s.Health.Outbox, "pending message is", "pending messages are") + " delivered or dropped"
	if s.OpenTransactions > 0 {
		text += ", and no transaction is open there"
	}
	return text + "."
}

func remove(ctx context.Context, v *pageRequest) (flash, error) {
	if _, err := v.formService(ctx); err != nil {
		return flash{}, err
	}
	brief, cancel := context.WithTimeout(ctx, removeTimeout)
	defer cancel()
	name := v.Query.Get("service")
	s, err := v.api.DeleteService(brief, name)
	// A remote leader's response may miss the deadline, or count only its own shard's transactions.
	if s.State != wire.ServiceRemoved && !hasReason(err, reason.PermissionDenied) {
		if now, unread := v.api.Service(ctx, name); unread == nil && now.State == wire.ServiceDraining {
			s, err = now, nil
		} else if hasReason(unread, reason.NotFound) && !hasReason(err, reason.NotFound) {
			s.State, err = wire.ServiceRemoved, nil
		}
	}
	if s.State == wire.ServiceRemoved || err == nil && s.OpenTransactions+s.Health.Outbox == 0 {
		v.Query.Del("back") // the previous page was about the service, which is gone or about to be
	}
	if s.State == wire.ServiceRemoved {
		return flash{Text: name + " is removed."}, err
	}
	return flash{Text: name + " no longer accepts new work.", More: removalOutlook(&s)}, err
}
