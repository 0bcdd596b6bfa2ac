-- What the three databases hold.
\connect shop
SELECT * FROM orders ORDER BY customer, id;
SELECT customer, order_id AS receipt_for, total FROM receipt ORDER BY customer, order_id;
\connect payments
SELECT * FROM account ORDER BY customer;
\connect stock
SELECT * FROM stock ORDER BY item;
