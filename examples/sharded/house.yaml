operations:
  fee: {give: account.balance, by: {account: id}}
  fund: {take: account.balance, by: {account: id}}
  redirect:
    params: {account: integer, service: {type: string, max_length: 64}}
    locks: ["directory/{account}"]
    statements:
      - {sql: "UPDATE directory SET service = $2 WHERE account = $1", args: [account, service], expect: {rows: 1}}
