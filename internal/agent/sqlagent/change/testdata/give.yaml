operations:
  merged: {give: wallet.cents, by: id}
  merged_with_options: {give: wallet.credit, by: id, amount: 1, if: is_open, touch: seen}
---
operations:
  alone: {give: wallet.cents, by: handle, version: v, if: {ends: {before: now}, status: [open, trial]}}
---
operations:
  exclusive: {give: room.beds, by: id, max_amount: 5000000}
---
operations:
  merged_with_a_take: {changes: [{take: wallet.cents, by: {payer: id}}, {give: wallet.cents, by: {payee: id}}]}
---
operations:
  beside_a_hold: {changes: [{take: wallet.cents, by: id}, {give: wallet.credit, by: id}], hold: 15m}
---
operations:
  nulls_are_zero: {give: stock.sold, by: [site, item], nulls: zero}
