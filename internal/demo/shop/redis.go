package shop

import (
	"context"
	"errors"
	"fmt"

	"github.com/redis/go-redis/v9"

	"github.com/assent-tx/assent/internal/testbed/localserver"
)

// redisDatabase is the client of Redis. Each customer has a counter of coupons and a list of orders.
type redisDatabase struct{ address string }

func configureRedis(_ context.Context, o localserver.Options) (*localserver.Server, error) {
	return localserver.NewRedis(o)
}

func connectRedis(address string) (client, error) { return redisDatabase{address}, nil }

func (d redisDatabase) open() *redis.Client {
	return redis.NewClient(&redis.Options{
		Addr: d.address, Protocol: 2, DisableIdentity: true, MaxRetries: -1, ReadTimeout: -1, ContextTimeoutEnabled: true,
	})
}

func (redisDatabase) dsn(address string) string { return "redis://" + address + "/0" }
func (redisDatabase) close()                    {}

func (d redisDatabase) ping(ctx context.Context) error {
	c := d.open()
	defer c.Close()
	return c.DBSize(ctx).Err() // fails while the server loads its data
}

func couponsKey(customer int) string { return fmt.Sprint("coupons:", customer) }
func ordersKey(customer int) string  { return fmt.Sprint("orders:", customer) }

func (d redisDatabase) create(ctx context.Context, customers int) error {
	c := d.open()
	defer c.Close()
	var pairs []any
	for customer := range customers {
		pairs = append(pairs, couponsKey(customer), openingBalance)
	}
	return c.MSet(ctx, pairs...).Err()
}

func (redisDatabase) payload(id string, customer int, change int64) any {
	return map[string]any{"commands": []any{
		map[string]any{"op": "add", "key": couponsKey(customer), "by": change, "min": 0},
		map[string]any{"op": "push", "key": ordersKey(customer), "value": id},
	}}
}

func (d redisDatabase) read(ctx context.Context, customers int) (book *Book, err error) {
	c := d.open()
	defer c.Close()
	book = &Book{Accounts: make([]Account, customers)}
	for customer := range book.Accounts {
		a := &book.Accounts[customer]
		if a.Balance, err = c.Get(ctx, couponsKey(customer)).Int64(); err != nil {
			return nil, err
		}
		if a.Orders, err = c.LRange(ctx, ordersKey(customer), 0, -1).Result(); err != nil {
			return nil, err
		}
	}
	// These two keys of the agent list its prepared branches and the keys that they have reserved.
	prepared, preparedErr := c.ZRange(ctx, "assent:prepared", 0, -1).Result()
	reserved, reservedErr := c.HKeys(ctx, "assent:reserved").Result()
	book.Pending = append(prepared, reserved...)
	return book, errors.Join(preparedErr, reservedErr)
}
