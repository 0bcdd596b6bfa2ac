package console

import (
	"context"
	"fmt"

	"github.com/assent-tx/assent/internal/node/findings"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// Freeing an idempotency key has no bulk form, because the operator must look up each transaction at its provider.

func previewFreeKey(ctx context.Context, v *pageRequest) (view, error) {
	t, err := v.api.Transaction(ctx, v.Query.Get("id"))
	switch {
	case err != nil:
		return view{}, err
	case t.KeyFreed:
		return nothingToDo("Nothing to free", "The idempotency key of %s is already free.", idSuffix(t.ID))
	case !t.KeyFreeable:
		return nothingToDo("The key cannot be freed",
			"That needs an aborted transaction with a key, which is neither restored nor archived, and whose hazards are all unknown outcomes.")
	}
	f := &form{
		Lead:    "This resolves the transaction, and records that none of its work is in effect. It does not undo anything.",
		Warning: "If some of the work is in effect, or you have completed it by hand, a retry does it a second time.",
		Button:  "Free the key", Final: true,
	}
	freed := effect{N: 1, Text: "idempotency key is freed, so the next request with it runs as new work."}
	f.add(freed.listing([]string{t.IdempotencyKey}, asCode))
	var doubtful []string
	for _, b := range t.Branches {
		if findings.Doubtful(&b) {
			doubtful = append(doubtful, t.ID+"/"+b.ID+"/do")
		}
	}
	f.add(doubtfulEffect(doubtful))
	return view{Title: "Free the idempotency key", Data: f}, nil
}

func freeKey(ctx context.Context, v *pageRequest) (flash, error) {
	if _, err := v.api.Resolve(ctx, v.Query.Get("id"), wire.Resolution{Note: v.Typed("reason"), NoEffect: true}); err != nil {
		return flash{}, err
	}
	return flash{Text: "You freed the idempotency key.", More: fmt.Sprintf("Your note: %.100s", v.Typed("reason"))}, nil
}
