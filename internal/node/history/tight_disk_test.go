package history

import "testing"

func TestExportOnATightDiskSkipsOnlyLostRecords(t *testing.T) {
	f := open(t, nil)
	f.add(0, 1, 350)
	f.change(func() {
		f.free.Store(f.reserve() - 1)
		f.maintain()
		f.free.Store(f.reserve())
		f.maintain()
	})
	if part, err := f.Export(t.Context(), 0, 20, 1000, MaxPageBytes); err != nil || part.Next != 20 || part.Skipped != nil {
		t.Errorf("export = %+v, %v; want it to wait at 20", part, err)
	}
	f.SetLost(0, f.Missing(0))
	if part, err := f.Export(t.Context(), 0, 20, 1000, MaxPageBytes); err != nil || part.Next != 351 || len(part.Skipped) != 1 {
		t.Errorf("next = %d, skipped = %+v, error = %v; want one skipped range and the rest", part.Next, part.Skipped, err)
	}
}
