package main

// operation is a statement that both systems run. Its parameters are numbered in the order of params.
type operation struct {
	name     string
	database database
	params   []param
	lock     []string // keys that Assent locks exclusively
	share    []string // keys that Assent locks in the mode shared
	sql      string   // returns only integers
	oneRow   bool     // the transaction must fail unless the statement finds or changes exactly one row
}

type param struct{ name, kind string }

var (
	warehouse = param{"warehouse", "integer"}
	district  = param{"district", "integer"}
	customer  = param{"customer", "integer"}
	order     = param{"order", "integer"}
	amount    = param{"amount", "integer"}

	items      = param{"items", "integer[]"}
	quantities = param{"quantities", "integer[]"}

	districtKey = []string{"district/{warehouse}/{district}"} // also covers the district's orders and payments
	customerKey = []string{"customer/{warehouse}/{district}/{customer}"}
)

var (
	readTax = &operation{
		name: "read_tax", database: ordersDB, params: []param{warehouse}, share: []string{"tax/{warehouse}"},
		sql:    `SELECT tax FROM warehouse WHERE id = $1`,
		oneRow: true,
	}
	drawOrder = &operation{
		name: "draw_order", database: ordersDB, params: []param{warehouse, district}, lock: districtKey,
		sql:    `UPDATE district SET last_order = last_order + 1 WHERE warehouse = $1 AND id = $2 RETURNING last_order, tax`,
		oneRow: true,
	}
	addOrder = &operation{
		name: "add_order", database: ordersDB, params: []param{warehouse, district, order, customer, {"lines", "integer"}}, lock: districtKey,
		sql: `INSERT INTO orders VALUES ($1, $2, $3, $4, $5)`,
	}
	queueDelivery = &operation{
		name: "queue_delivery", database: ordersDB, params: []param{warehouse, district, order}, lock: districtKey,
		sql: `INSERT INTO undelivered VALUES ($1, $2, $3)`,
	}
	addLines = &operation{
		name: "add_lines", database: ordersDB, lock: districtKey,
		params: []param{warehouse, district, order, items, quantities, {"amounts", "integer[]"}},
		sql:    `INSERT INTO line SELECT $1, $2, $3, * FROM unnest($4::int[], $5::int[], $6::int[])`,
	}
	// A one-shot request cannot use the result of drawOrder, so these three read the order's number again.
	addDrawnOrder = &operation{
		name: "add_drawn_order", database: ordersDB, params: []param{warehouse, district, customer, {"lines", "integer"}}, lock: districtKey,
		sql: `INSERT INTO orders SELECT warehouse, id, last_order, $3, $4 FROM district WHERE warehouse = $1 AND id = $2`,
	}
	queueDrawnDelivery = &operation{
		name: "queue_drawn_delivery", database: ordersDB, params: []param{warehouse, district}, lock: districtKey,
		sql: `INSERT INTO undelivered SELECT warehouse, id, last_order FROM district WHERE warehouse = $1 AND id = $2`,
	}
	addDrawnLines = &operation{
		name: "add_drawn_lines", database: ordersDB, lock: districtKey,
		params: []param{warehouse, district, items, quantities, {"amounts", "integer[]"}},
		sql: `INSERT INTO line SELECT warehouse, id, last_order, wanted.*
			FROM district, unnest($3::int[], $4::int[], $5::int[]) AS wanted WHERE warehouse = $1 AND id = $2`,
	}
	creditWarehouse = &operation{
		name: "credit_warehouse", database: ordersDB, params: []param{warehouse, amount}, lock: []string{"warehouse/{warehouse}"},
		sql:    `UPDATE warehouse SET received = received + $2 WHERE id = $1`,
		oneRow: true,
	}
	creditDistrict = &operation{
		name: "credit_district", database: ordersDB, params: []param{warehouse, district, amount}, lock: districtKey,
		sql:    `UPDATE district SET received = received + $3 WHERE warehouse = $1 AND id = $2`,
		oneRow: true,
	}
	addPayment = &operation{
		name: "add_payment", database: ordersDB, params: []param{warehouse, district, customer, amount, {"balance", "integer"}},
		lock: districtKey,
		sql:  `INSERT INTO payment VALUES ($1, $2, $3, $4, $5)`,
	}
	readLastOrder = &operation{
		name: "read_last_order", database: ordersDB, params: []param{warehouse, district, customer}, share: districtKey,
		sql: `SELECT item, quantity, amount FROM line WHERE warehouse = $1 AND district = $2 AND order_id = (
			SELECT max(id) FROM orders WHERE warehouse = $1 AND district = $2 AND customer = $3)`,
	}

	findCustomers = &operation{
		name: "find_customers", database: goodsDB, params: []param{warehouse, district, {"name", "string"}}, share: []string{"names"},
		sql: `SELECT id FROM customer WHERE warehouse = $1 AND district = $2 AND name = $3 ORDER BY id`,
	}
	readCustomer = &operation{
		name: "read_customer", database: goodsDB, params: []param{warehouse, district, customer}, share: customerKey,
		sql:    `SELECT discount, balance FROM customer WHERE warehouse = $1 AND district = $2 AND id = $3`,
		oneRow: true,
	}
	debitCustomer = &operation{
		name: "debit_customer", database: goodsDB, params: []param{warehouse, district, customer, amount}, lock: customerKey,
		sql: `UPDATE customer SET balance = balance - $4, payments = payments + 1
			WHERE warehouse = $1 AND district = $2 AND id = $3 RETURNING balance`,
		oneRow: true,
	}
	readPrices = &operation{
		name: "read_prices", database: goodsDB, params: []param{items}, share: []string{"prices"},
		sql: `SELECT price FROM item WHERE id = ANY ($1) ORDER BY id`,
	}
	takeStock = &operation{
		name: "take_stock", database: goodsDB, params: []param{warehouse, items, quantities}, lock: []string{"stock/{warehouse}/{items}"},
		sql: `UPDATE stock SET sold = sold + quantity,
				on_hand = CASE WHEN on_hand - quantity >= 10 THEN on_hand - quantity ELSE on_hand - quantity + 91 END
			FROM unnest($2::int[], $3::int[]) AS wanted (id, quantity) WHERE warehouse = $1 AND item = wanted.id RETURNING item, on_hand`,
	}
)

var operations = []*operation{
	readTax, drawOrder, addOrder, queueDelivery, addLines, creditWarehouse, creditDistrict, addPayment, readLastOrder,
	findCustomers, readCustomer, debitCustomer, readPrices, takeStock, addDrawnOrder, queueDrawnDelivery, addDrawnLines,
}

// call is an operation with an argument for each parameter. An argument is an int, an []int or a string.
type call struct {
	*operation
	args []any
}

func (o *operation) with(args ...any) call { return call{o, args} }
