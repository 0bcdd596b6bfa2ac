// Package reservations tests the operations that reserve, with the same cases for the PostgreSQL and MySQL agents. The
// servers allow no prepared transactions, as far as they can forbid them.
package reservations
