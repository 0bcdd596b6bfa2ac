operations:
  debit:
    params: {account: integer, cents: {type: integer, min: 1, max: 100000000}, reference: {type: string, max_length: 100}}
    locks: ["account/{account}"]
    statements:
      - sql: INSERT INTO entry (account, reference, cents) SELECT id, $2, -$3::bigint FROM account WHERE id = $1
        args: [account, reference, cents]
        expect: {rows: 1, code: not_here}
      - sql: UPDATE account SET balance = balance - $2 WHERE id = $1 AND balance >= $2
        args: [account, cents]
        expect: {rows: 1, code: insufficient}
  credit:
    params: {account: integer, cents: {type: integer, min: 1, max: 100000000}, reference: {type: string, max_length: 100}}
    locks: ["account/{account}"]
    statements:
      - sql: INSERT INTO entry (account, reference, cents) SELECT id, $2, $3 FROM account WHERE id = $1
        args: [account, reference, cents]
        expect: {rows: 1, code: not_here}
      - {sql: "UPDATE account SET balance = balance + $2 WHERE id = $1", args: [account, cents], expect: {rows: 1}}
  credit_many:
    params:
      accounts: integer[]
      cents: {type: "integer[]", min: 1, max: 100000000}
      reference: {type: string, max_length: 100}
    locks: ["account/{accounts}"]
    statements:
      - sql: |
          WITH paid AS (
            UPDATE account SET balance = balance + p.cents FROM unnest($1::bigint[], $2::bigint[]) p (id, cents)
            WHERE account.id = p.id RETURNING p.id, p.cents
          ), entered AS (
            INSERT INTO entry (account, reference, cents) SELECT id, $3, cents FROM paid
          )
          SELECT 1 WHERE (SELECT count(*) FROM paid) = cardinality($1::bigint[])
        args: [accounts, cents, reference]
        expect: {rows: 1, code: not_here}
  move_in:
    params: {account: integer, row: json, entries: json}
    locks: ["account/{account}"]
    statements:
      - sql: INSERT INTO account SELECT * FROM json_populate_record(NULL::account, $2) WHERE id = $1
        args: [account, row]
        expect: {rows: 1}
      - sql: INSERT INTO entry SELECT * FROM json_populate_recordset(NULL::entry, $2) WHERE account = $1
        args: [account, entries]
  move_out:
    params: {account: integer}
    locks: ["account/{account}"]
    statements:
      - {sql: "DELETE FROM entry WHERE account = $1", args: [account]}
      - {sql: "DELETE FROM account WHERE id = $1", args: [account], expect: {rows: 1}}
