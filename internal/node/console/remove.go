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
		return nothingToDo(title, "%s has already stopped accepting new work.", s.Name)
	}
	f := &form{
		Lead:   "New transactions that need it are rejected immediately, so they take no locks. If it comes back, it has to register again.",
		Button: "Remove service", Final: true,
	}
	f.add(effect{N: 1, Text: "registration is removed as soon as nothing is open there."})
	f.add(countedEffect(s.OpenTransactions, "open transaction still has", "open transactions still have", "to end or be settled."))
	return view{Title: title, Data: f}, nil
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
	if s.State == wire.ServiceRemoved || err == nil && s.OpenTransactions == 0 {
		v.Query.Del("back") // the previous page was about the service, which is gone or about to be
	}
	if s.State == wire.ServiceRemoved {
		return flash{Text: name + " is removed."}, err
	}
	return flash{Text: name + " no longer accepts new work.", More: "It will be removed once nothing is open there."}, err
}
