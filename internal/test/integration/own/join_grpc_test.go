//go:build integration

package own

import (
	"context"
	"database/sql"
	"errors"
	"net/http"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/grpctest"
	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// The first two functions are those of the guide.

// The caller makes its gRPC call with this context.
func withTransaction(ctx context.Context, tx *assent.Tx) context.Context {
	for name, values := range tx.Headers() {
		ctx = metadata.AppendToOutgoingContext(ctx, name, values[0])
	}
	return ctx
}

// The called method passes its own context, and returns the error.
func reserveItem(ctx context.Context, client *assent.Client, stock assent.OwnDatabase, item string) error {
	md, _ := metadata.FromIncomingContext(ctx)
	return client.Join(ctx, http.Header(md), stock, func(ctx context.Context, local *sql.Tx) error {
		_, err := local.ExecContext(ctx, `INSERT INTO reservations (item) VALUES ($1)`, item)
		return err
	}, assent.Exclusive("items/"+item))
}

func (s *system) joinOverGRPC(t *testing.T) {
	l := porttest.Listen(t)
	grpctest.Serve(t, l, func(ctx context.Context, method, _ string) (string, error) {
		return "{}", reserveItem(ctx, s.Client, s.stock, method) // the method's name serves as the item
	})
	conn, err := grpc.NewClient("passthrough:///"+l.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	testkit.NoError(t, err)
	defer conn.Close()
	call := func(ctx context.Context, method string) error {
		return conn.Invoke(ctx, grpctest.Service+method, &emptypb.Empty{}, &emptypb.Empty{})
	}
	wantError(t, call(t.Context(), "Charge"), assent.ErrNoTransaction.Error())

	id, err := s.run(t, func(ctx context.Context, tx *assent.Tx) error {
		return errors.Join(call(withTransaction(ctx, tx), "Charge"), tx.Own(ctx, s.shop, statements(insertOrder("Charge"))))
	})
	testkit.NoError(t, err)
	s.wantRows(t, id, "Charge", 1, 1)

	id, err = s.run(t, func(ctx context.Context, tx *assent.Tx) error {
		testkit.NoError(t, call(withTransaction(ctx, tx), "Void"))
		return errors.New("the caller gives up")
	})
	wantError(t, err, "the caller gives up")
	s.wantRows(t, id, "Void", 0, 0)

	s.wantOutcomes(t, s.shop, []stepCase{{"a call in a savepoint", undone, rolledBack(func(ctx context.Context, tx *assent.Tx, _ *sql.Tx) error {
		return call(withTransaction(ctx, tx), "Void")
	})}})
}
