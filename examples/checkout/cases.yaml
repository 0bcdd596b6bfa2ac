service: payment
action:
  name: charge
  grpc:
    descriptors: examples/checkout/checkout.binpb
    do: shop.Payment/Charge
    undo: shop.Payment/Refund
    undo_request: '{"charge_id":"{result.charge_id}","cents":"{payload.cents}"}'
    refused: [FAILED_PRECONDITION]
  payloads:
    add: '{"order":"${marker}","card_token":"tok_1","cents":1}'
    refuse: '{"order":"${marker}","card_token":"expired","cents":1}'
effects: bin/checkout -db checkout/shop.db -paid ${marker}
