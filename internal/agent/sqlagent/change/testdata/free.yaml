operations:
  alone: {free: stock.allocated, by: [site, item]}
---
operations:
  with_options: {free: wallet.credit, by: handle, amount: 1, if: is_open, touch: seen, version: v}
---
without_facts: true
without_holds: true
operations:
  without_tables: {free: stock.allocated, by: [site, item]}
