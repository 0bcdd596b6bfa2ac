package console

import (
	"bytes"
	"context"
	"strings"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// Size limits for the payloads and results on a page, per value and in total. The whole page is sent again on
// every refresh.
const (
	maxValueBytes = 8 << 10
	maxDataBytes  = 64 << 10
)

// Lists do not include payloads, so a bulk form fetches the first few transactions individually. These limit
// how many it fetches and how long it waits.
const (
	maxPayloadsShown = 20
	payloadTimeout   = 3 * time.Second
)

type branchValue struct {
	Name, Text string
	Truncated  bool
}

// valueOf joins JSON values and truncates the result to the limits. used counts the bytes that the page
// already contains, and is updated.
func valueOf(name string, used *int, values ...[]byte) branchValue {
	text := bytes.Join(values, []byte("\n"))
	n := min(len(text), maxValueBytes, maxDataBytes-*used)
	*used += n
	return branchValue{name, strings.ToValidUTF8(string(text[:n]), ""), n < len(text)}
}

// formPayload is the payload of a branch that a form is about to end.
type formPayload struct {
	branchValue
	Transaction, Branch string
}

func (f *form) addPayload(id string, b *wire.Branch) {
	f.Withheld = f.Withheld || b.Withheld
	if len(b.Payloads) > 0 {
		f.Payloads = append(f.Payloads, formPayload{valueOf(b.Action, &f.payloadBytes, b.Payloads...), id, b.ID})
	}
}

// addPayloads adds the payloads of the first few branches to f. Each branch is given as id/branch.
func (v *pageRequest) addPayloads(ctx context.Context, f *form, branches []string) {
	ctx, cancel := context.WithTimeout(ctx, payloadTimeout)
	defer cancel()
	read := make([]wire.Transaction, min(len(branches), maxPayloadsShown))
	var wg sync.WaitGroup
	for i := range read {
		id, _, _ := strings.Cut(branches[i], "/")
		wg.Go(func() { read[i], _ = v.api.Transaction(ctx, id) }) // a failed read counts toward MorePayloads
	}
	wg.Wait()
	for i := range read {
		t := &read[i]
		if b := firstBranch(t, func(b branch) bool { return t.ID+"/"+b.ID == branches[i] }); b != nil {
			f.addPayload(t.ID, b)
		}
	}
	f.MorePayloads = len(branches) - len(f.Payloads)
}
