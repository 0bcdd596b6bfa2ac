operations:
  alone: {append: entry, values: [cents, kind, at]}
  with_any_parent: {append: entry, values: [wallet_id, cents], acknowledge: entry_wallet}
---
operations:
  beside_its_parent:
    changes:
      - {take: wallet.cents, by: id}
      - {append: entry, values: {id: wallet_id}, set: {kind: purchase, cents: {negated: amount}}, touch: at}
---
operations:
  following_its_parent: {changes: [{give: wallet.cents, by: handle}, {append: entry, values: handle, set: {cents: 1}}]}
---
operations:
  beside_a_hold: {changes: [{take: wallet.cents, by: handle}, {append: entry, values: handle, set: {cents: 1}}], hold: 15m}
