package main

import (
	"context"
	"database/sql"
	"errors"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// effect changes the database and fills in the response, or changes nothing and returns a refusal.
type effect func(tx *sql.Tx) (refusal string, err error)

// once applies an effect once for each idempotency key, and gives every copy of the call the same response.
func once(ctx context.Context, db *sql.DB, response proto.Message, apply effect) error {
	keys := metadata.ValueFromIncomingContext(ctx, "idempotency-key")
	if len(keys) != 1 {
		return status.Error(codes.Internal, "the call needs one idempotency-key") // INVALID_ARGUMENT would count as a refusal
	}
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }()

	// Insert the key first, so that a concurrent copy waits here until this transaction ends.
	var refusal string
	var encoded []byte
	err = tx.QueryRowContext(ctx, `INSERT INTO calls (key) VALUES ($1) ON CONFLICT DO NOTHING RETURNING 1`, keys[0]).Scan(new(int))
	if errors.Is(err, sql.ErrNoRows) { // an earlier copy has committed
		if err := tx.QueryRowContext(ctx, `SELECT response, refusal FROM calls WHERE key = $1`, keys[0]).Scan(&encoded, &refusal); err != nil {
			return err
		}
		return respond(ctx, response, encoded, refusal)
	} else if err != nil {
		return err
	}

	if refusal, err = apply(tx); err != nil {
		return err
	}
	if encoded, err = proto.Marshal(response); err != nil {
		return err
	}
	if _, err := tx.ExecContext(ctx, `UPDATE calls SET response = $1, refusal = $2 WHERE key = $3`, encoded, refusal, keys[0]); err != nil {
		return err
	}
	if err := tx.Commit(); err != nil {
		return err
	}
	return respond(ctx, response, encoded, refusal)
}

func respond(ctx context.Context, response proto.Message, encoded []byte, refusal string) error {
	if refusal == "" {
		return proto.Unmarshal(encoded, response)
	}
	// The refusal is stored, so no copy of the call can still take effect.
	_ = grpc.SetTrailer(ctx, metadata.Pairs("assent-refused", "true"))
	return status.Error(codes.FailedPrecondition, refusal)
}
