package wire

import "time"

// HeldCleanup describes an old transaction that keeps a service from deleting its records of all later ones. It is
// zero if there is none, or if the service gets no new records.
type HeldCleanup struct {
	Transaction string `json:"Transaction"`
	// Shard is used if Transaction is empty. It is the shard of a grown cluster whose watermark lags.
	Shard uint32 `json:"Shard,omitzero"`
	// WaitsAt names the service at which the transaction has unfinished work. It is empty if the transaction is still
	// open, and so may call any service.
	// Without a Transaction, it names the service itself, whose clean-up is paused.
	WaitsAt string `json:"WaitsAt"`
	// Lag is how far the service's watermark is behind that of the transaction's shard.
	Lag time.Duration `json:"Behind"`

	// These are estimates from the calls of the current leaders.
	Records       int `json:"Records"` // kept only because of such transactions
	RecordsPerDay int `json:"RecordsPerDay"`
}

// Add merges another hold on the same service. The result names the transaction that is furthest behind.
func (h *HeldCleanup) Add(o HeldCleanup) {
	if o.Lag > h.Lag {
		h.Transaction, h.Shard, h.WaitsAt, h.Lag = o.Transaction, o.Shard, o.WaitsAt, o.Lag
	}
	h.Records += o.Records
	h.RecordsPerDay += o.RecordsPerDay
}
