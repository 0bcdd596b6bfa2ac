package cluster

import (
	"strconv"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// If an older leader ignores the filter, the node fetches pages until it has enough matches or
// the list ends.
func TestOlderLeadersListIsFiltered(t *testing.T) {
	older := func(q wire.ListQuery) (part []wire.Transaction, _ error) {
		behind, _ := strconv.Atoi(q.PageToken)
		for id := behind + 1; id <= 5000 && len(part) <= q.PageSize; id++ {
			v := wire.Transaction{ID: strconv.Itoa(id)}
			if id%1000 == 0 {
				v.Abort = &wire.Abort{Reason: reason.Timeout}
			}
			part = append(part, v)
		}
		return part, nil
	}
	for size, want := range map[int]int{1: 2, 4: 5, 100: 5} {
		list, err := filteredPage(wire.ListQuery{Reason: "TIMEOUT", PageSize: size}, older)
		if err != nil || len(list) != want || list[want-1].ID != strconv.Itoa(1000*want) {
			t.Errorf("pages of %d: %+v, %v", size, list, err)
		}
	}
}
