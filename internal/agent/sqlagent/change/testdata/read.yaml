operations:
  alone: {read: wallet.cents, by: handle}
  with_a_condition: {read: wallet.cents, by: handle, if: is_open}
---
operations:
  after_a_take: {changes: [{take: wallet.cents, by: id}, {read: wallet.cents, by: id}]}
