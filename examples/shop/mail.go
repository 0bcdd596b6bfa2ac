package main

import (
	"database/sql"
	"encoding/json"
	"log/slog"
	"net/http"
)

type receipt struct {
	Customer string `json:"customer"`
	Order    string `json:"order"`
	Total    int64  `json:"total"`
}

// mailer stands in for a separate mail service. It stores receipts instead of sending them.
type mailer struct {
	db *sql.DB
}

// handleReceipt is called by Assent after the commit, until it succeeds. A message can therefore arrive twice,
// with the same Idempotency-Key.
func (m *mailer) handleReceipt(w http.ResponseWriter, r *http.Request) {
	key := r.Header.Get("Idempotency-Key")
	var message receipt
	if err := json.NewDecoder(r.Body).Decode(&message); err != nil || key == "" {
		http.Error(w, "expected a receipt and an Idempotency-Key", http.StatusBadRequest)
		return
	}
	_, err := m.db.ExecContext(r.Context(), `
		INSERT INTO receipt (key, customer, order_id, total) VALUES ($1, $2, $3, $4)
		ON CONFLICT (key) DO NOTHING`, key, message.Customer, message.Order, message.Total)
	if err != nil {
		slog.Error("cannot store the receipt", "key", key, "error", err)
		http.Error(w, "cannot store the receipt", http.StatusServiceUnavailable)
		return
	}
	slog.Info("receipt", "customer", message.Customer, "order", message.Order, "total", message.Total)
}
