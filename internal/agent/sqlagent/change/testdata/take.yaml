operations:
  merged: {take: wallet.cents, by: id}
---
operations:
  merged_with_options: {take: wallet.cents, by: {wallet: id}, amount: 2.5, min: credit, if: [is_open, {status: null}], touch: seen}
---
operations:
  merged_by_two_columns: {take: stock.sold, by: [site, item], amount: count, max_amount: 100, min: -5}
---
operations:
  alone:
    take: wallet.cents
    by: handle
    version: v
    if: {status: {not: [frozen, 'back\slash']}, id: {param: owner}, ends: {after: now}}
---
without_facts: true
operations:
  alone_without_facts: {take: wallet.cents, by: token}
---
operations:
  held: {take: wallet.cents, by: id, touch: seen, version: v, hold: 15m}
---
operations:
  held_by_a_date: {take: room.beds, by: day, hold: 1h}
---
operations:
  nulls_are_zero: {take: stock.sold, by: [site, item], min: quota, nulls: zero}
