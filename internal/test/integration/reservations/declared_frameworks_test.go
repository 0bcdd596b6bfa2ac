//go:build integration

package reservations

import (
	"os"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func schemasOfFrameworks(t *testing.T, d *database) {
	schema, err := os.ReadFile("testdata/frameworks." + d.kind + ".sql")
	testkit.NoError(t, err)
	d.exec(strings.Split(strings.TrimSuffix(string(schema), ";\n"), ";\n")...)
	const ticket = "0190a1b2c3d47e5f8a9b0c1d2e3f4a5b"
	d.exec("INSERT INTO shop_wallet VALUES (1, 'ada', 100, 5, true, '2020-01-01')", "INSERT INTO shop_ticket VALUES ('"+ticket+"', NULL)",
		"INSERT INTO "+d.quote("Product")+" VALUES ('p', 3, 0, 'FREE', '2020-01-01')")
	in := d.start(`
operations:
  pay:
    changes:
      - {take: shop_wallet.balance, by: {wallet_id: id}, if: is_active, touch: updated_at}
      - {take: shop_wallet.points, by: {wallet_id: id}, amount: points}
      - {claim: shop_ticket.wallet_id, by: {ticket: id}}
      - {insert: shop_entry, values: [wallet_id, reference, details], touch: created_at}
  sell:
    changes:
      - {take: Product.inStock, by: {productId: id}, amount: 1, touch: updatedAt}
      - {give: Product.revenue, by: {productId: id}}
      - {claim: Product.status, by: {productId: id}, from: FREE, to: SOLD}
      - {insert: Order, values: [orderNo, productId]}
`)
	const pay = `{"op":"pay","wallet_id":1,"amount":19.99,"points":5,"ticket":"` + ticket + `","reference":"r","details":{"a":1}}`
	const sell = `{"op":"sell","productId":"p","amount":19.99,"orderNo":"A-1"}`
	expect := func(wallet, product string) {
		t.Helper()
		d.expect(`SELECT concat_ws(' ', balance, points, extract(year FROM updated_at) > 2020,
			(SELECT count(wallet_id) FROM shop_ticket), (SELECT count(*) FROM shop_entry)) FROM shop_wallet`, wallet)
		d.expect("SELECT concat_ws(' ', "+d.quote("inStock")+", round(revenue, 2), status, (SELECT count(*) FROM "+d.quote("Order")+")) FROM "+
			d.quote("Product"), product)
	}
	in.rollBack(in.accepts(pay, sell))
	expect("100.00 5 "+d.either("f", "0")+" 0 0", "3 0.00 FREE 0")
	in.commit(in.accepts(pay, sell))
	expect("80.01 0 "+d.either("t", "1")+" 1 1", "2 19.99 SOLD 1")
	in.refuses("insufficient", pay)
	in.refuses("taken", sell)
}
