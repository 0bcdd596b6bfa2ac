operations:
  up_to_a_check: {use: stock.allocated, by: [site, item]}
  up_to_a_column: {use: stock.sold, by: [site, item], max: quota, version: v, touch: seen}
---
operations:
  up_to_a_number: {use: room.booked, by: day, max: 4, amount: 1}
---
operations:
  held: {use: stock.allocated, by: [site, item], max: quantity, hold: 15m}
---
operations:
  nulls_are_zero: {use: stock.sold, by: [site, item], max: quota, nulls: zero}
