//go:build integration

package ledger

import (
	"context"
	"testing"
)

// The audit finds each way in which a trip can go wrong, and nothing else.
func TestTripAuditFindsEachViolation(t *testing.T) {
	dir := t.TempDir()
	book, err := Open(dir, "bank", 1, 0, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer book.Close()
	hotel, err := OpenHotel(dir, "hotel")
	if err != nil {
		t.Fatal(err)
	}
	defer hotel.Close()
	if _, err := book.db.Exec(`INSERT INTO entry VALUES ('1', 'paid', 1, 1), ('2', 'no trip', 1, 1)`); err != nil {
		t.Fatal(err)
	}
	hotel.trips = map[string]bool{"paid": false, "unpaid": false, "full": true}
	impatient, cancel := context.WithCancel(t.Context())
	cancel()
	const sound = `DELETE FROM booking; DELETE FROM mail; INSERT INTO booking VALUES ('paid', 1, 0), ('unpaid', 1, 1); INSERT INTO mail VALUES ('paid');`
	for name, damage := range map[string]string{
		"none":               "",
		"mailed twice":       `INSERT INTO mail VALUES ('paid')`,
		"mailed for nothing": `INSERT INTO mail VALUES ('full')`,
		"not mailed":         `DELETE FROM mail`,
		"booked twice":       `INSERT INTO booking VALUES ('unpaid', 1, 1)`,
		"not undone":         `UPDATE booking SET undone = 0`,
		"undone though paid": `UPDATE booking SET undone = 1`,
		"undone twice":       `UPDATE booking SET undone = 2 * undone`,
		"lost":               `DELETE FROM booking; DELETE FROM mail`,
	} {
		if _, err := hotel.db.Exec(sound + damage); err != nil {
			t.Fatal(err)
		}
		trips, found, err := hotel.Audit(impatient, book)
		if err != nil || (len(found) == 0) != (damage == "") || damage == "" && trips != (Trips{All: 3, Paid: 1, Full: 1, Undone: 1, Mails: 1}) {
			t.Errorf("%s: %+v, %q, %v", name, trips, found, err)
		}
	}
}
