operations:
  keys_only: {insert: voucher, values: [code, token], version: v}
  with_values: {insert: voucher, values: [code, token, is_gift, at], set: {cents: {negated: amount}}}
---
operations:
  with_a_float: {insert: sale, values: [item, buyer, tax], set: {price: 9.5}}
---
without_facts: true
operations:
  without_facts: {insert: voucher, values: [code, token, cents], touch: at}
---
operations:
  beside_its_parent: {changes: [{insert: sale, values: [item, buyer]}, {take: wallet.cents, by: {buyer: id}}]}
