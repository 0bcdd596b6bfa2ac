operations:
  alone: {claim: seat.guest, by: id}
---
operations:
  book: {claim: seat.state, by: name, from: free, to: {param: state}, version: v, touch: seen}
  leave: {claim: seat.state, by: name, from: taken, to: free}
---
without_facts: true
operations:
  without_facts: {claim: wallet.is_open, by: handle, from: true, to: false}
---
held_targets: [shop.seat.guest, seat.guest]
operations:
  held_by_another_file: {claim: seat.guest, by: id}
---
operations:
  held: {claim: seat.guest, by: id, hold: 15m}
---
operations:
  held_by_name: {claim: seat.state, by: name, from: free, to: taken, version: v, hold: 15m}
