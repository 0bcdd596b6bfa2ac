package main

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strconv"
)

// session is an open transaction across both databases.
type session interface {
	// now runs the calls, and returns the rows of each.
	now(ctx context.Context, calls ...call) ([]rows, error)
	// atCommit runs the calls no later than the commit.
	atCommit(ctx context.Context, calls ...call) error
}

type rows []map[string]int

// kind is one of TPC-C's transactions. Delivery and Stock-Level are left out.
type kind int

const (
	newOrder kind = iota
	payment
	orderStatus
	kinds
)

// kindOf returns the kind of the nth transaction: 4% read an order's status, and the others alternate.
func kindOf(n uint64) kind {
	switch place := n % 25; {
	case place == 0:
		return orderStatus
	case place%2 == 0:
		return payment
	}
	return newOrder
}

const minLines, maxLines = 5, 15

// errUnknownItem rolls back one order in a hundred, as TPC-C requires.
var errUnknownItem = errors.New("an item does not exist")

// terminal runs one transaction with random input.
type terminal struct {
	tx     session
	random *rand.Rand
	size   size
}

func (t terminal) run(ctx context.Context, k kind) error {
	w, d := t.between(1, t.size.warehouses), t.between(1, districts)
	if k == newOrder {
		return t.placeOrder(ctx, w, d)
	}
	c, err := t.identifyCustomer(ctx, w, d)
	if err != nil {
		return err
	}
	if k == payment {
		return t.pay(ctx, w, d, c)
	}
	_, err = t.tx.now(ctx, readLastOrder.with(w, d, c), readCustomer.with(w, d, c))
	return err
}

// fillCart returns the items of an order, and the quantity of each.
func (t terminal) fillCart() (ids, counts []int) {
	lines := t.between(minLines, maxLines)
	for len(ids) < lines {
		if id := t.nonUniform(1023, t.size.items); !slices.Contains(ids, id) {
			ids, counts = append(ids, id), append(counts, t.between(1, 10))
		}
	}
	slices.Sort(ids) // so that the hand-written transactions lock the stock in one order
	if t.between(1, 100) == 1 {
		ids[lines-1] = t.size.items + 1
	}
	return ids, counts
}

func (t terminal) placeOrder(ctx context.Context, w, d int) error {
	c := t.popularCustomer()
	ids, counts := t.fillCart()
	lines := len(ids)
	results, err := t.tx.now(ctx,
		readTax.with(w), drawOrder.with(w, d), readCustomer.with(w, d, c), readPrices.with(ids), takeStock.with(w, ids, counts))
	if err != nil {
		return err
	}
	id, prices := results[1][0]["last_order"], results[3]
	if len(prices) < lines {
		return errUnknownItem
	}
	amounts := make([]int, lines)
	for i := range amounts {
		amounts[i] = counts[i] * prices[i]["price"]
	}
	return t.tx.atCommit(ctx, addOrder.with(w, d, id, c, lines), queueDelivery.with(w, d, id), addLines.with(w, d, id, ids, counts, amounts))
}

func (t terminal) pay(ctx context.Context, w, d, c int) error {
	cents := t.between(100, 500_000)
	results, err := t.tx.now(ctx, creditWarehouse.with(w, cents), creditDistrict.with(w, d, cents), debitCustomer.with(w, d, c, cents))
	if err != nil {
		return err
	}
	return t.tx.atCommit(ctx, addPayment.with(w, d, c, cents, results[2][0]["balance"]))
}

// identifyCustomer returns a customer's id. 60% of the customers give only their name, which costs a step.
func (t terminal) identifyCustomer(ctx context.Context, w, d int) (int, error) {
	if t.between(1, 100) > 60 {
		return t.popularCustomer(), nil
	}
	results, err := t.tx.now(ctx, findCustomers.with(w, d, "name"+strconv.Itoa(t.random.IntN(t.size.customers/namesakes))))
	if err != nil {
		return 0, err
	}
	return results[0][namesakes/2]["id"], nil
}

func (t terminal) popularCustomer() int { return t.nonUniform(127, t.size.customers) }

// nonUniform is like TPC-C's NURand. It returns a number from 1 to n, and favors those with many low bits set.
func (t terminal) nonUniform(mask, n int) int { return (t.between(0, mask)|t.between(1, n))%n + 1 }

func (t terminal) between(low, high int) int { return low + t.random.IntN(high-low+1) }
