package bench

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/redis/go-redis/v9"

	"github.com/assent-tx/assent/internal/agent"
)

// The loop's scripts. KEYS are the hash of prepared branches, the account and the transfer; ARGV are the
// transfer's ID and the amount. Unlike the agent, the loop does not reserve the keys.
var (
	redisPrepare = redis.NewScript(`
		if redis.call('EXISTS', KEYS[3]) == 1 then return redis.error_reply('duplicate transfer') end
		return redis.call('HSET', KEYS[1], ARGV[1], KEYS[2] .. ' ' .. ARGV[2])`)
	redisCommit = redis.NewScript(`
		if redis.call('HDEL', KEYS[1], ARGV[1]) == 0 then return 0 end
		redis.call('INCRBY', KEYS[2], ARGV[2])
		redis.call('SET', KEYS[3], '1')
		return 1`)
)

const redisBatch = 1000 // keys per command

// redisBank is the keys with one prefix on a Redis or Valkey server.
type redisBank struct {
	client      *redis.Client
	dsn, prefix string
}

func openRedis(ctx context.Context, dsn string, index, clients int) (bank, error) {
	options, err := redis.ParseURL(agent.CleanDSN(dsn))
	if err != nil { // it may contain the password
		return nil, errors.New("the DSN is not valid: use redis://user:password@host:6379/0")
	}
	options.PoolSize, options.MaxRetries = clients, -1
	k := &redisBank{client: redis.NewClient(options), dsn: dsn, prefix: benchSchema + "_" + strconv.Itoa(index+1) + ":"}
	// This also removes the agent's records, which bind it to the previous run's coordinator.
	keys, err := k.scan(ctx, "")
	for batch := range slices.Chunk(keys, redisBatch) {
		err = errors.Join(err, k.client.Unlink(ctx, batch...).Err())
	}
	if err != nil {
		k.close()
		return nil, err
	}
	return k, nil
}

// scan returns the bank's keys that start with the given text after its prefix.
func (k *redisBank) scan(ctx context.Context, start string) ([]string, error) {
	found := map[string]bool{} // SCAN may return a key more than once
	keys := k.client.Scan(ctx, 0, k.prefix+start+"*", redisBatch).Iterator()
	for key := range keys.Vals(ctx) {
		found[key] = true
	}
	return slices.Collect(maps.Keys(found)), keys.Err()
}

func (k *redisBank) agent() (string, []string) {
	return k.dsn, []string{"--prefix", k.prefix + "agent"}
}

func (k *redisBank) account(n int) string      { return k.prefix + "account:" + strconv.Itoa(n) }
func (k *redisBank) transfer(id string) string { return k.prefix + "transfer:" + id }
func (k *redisBank) prepared() string          { return k.prefix + "prepared" }

func (k *redisBank) payload(dst *strings.Builder, id string, account, amount int) {
	fmt.Fprintf(dst, `{"commands":[{"op":"add","key":%q,"by":%d},{"op":"set","key":%q,"value":"1","expect":null}]}`,
		k.account(account), amount, k.transfer(id))
}

func (k *redisBank) connect(context.Context) (bankSession, error) { return &redisSession{bank: k}, nil }

type redisSession struct {
	bank   *redisBank
	keys   []string
	id     string
	amount int
}

func (s *redisSession) prepare(ctx context.Context, id string, account, amount int) error {
	k := s.bank
	s.keys, s.id, s.amount = []string{k.prepared(), k.account(account), k.transfer(id)}, id, amount
	return redisPrepare.Run(ctx, k.client, s.keys, id, amount).Err()
}

func (s *redisSession) finish(ctx context.Context, commit bool) error {
	if !commit {
		return s.bank.client.HDel(ctx, s.bank.prepared(), s.id).Err()
	}
	return redisCommit.Run(ctx, s.bank.client, s.keys, s.id, s.amount).Err()
}

// read sees only the loop's prepared branches. One of the agent's shows up in the audit as a missing transfer.
func (k *redisBank) read(ctx context.Context) (transfers []string, balance int, err error) {
	prepared, err := k.client.HLen(ctx, k.prepared()).Result()
	if err != nil {
		return nil, 0, err
	}
	if prepared > 0 {
		return nil, 0, fmt.Errorf("%d branches are not finished", prepared)
	}
	if transfers, err = k.scan(ctx, "transfer:"); err != nil {
		return nil, 0, err
	}
	for i, key := range transfers {
		transfers[i] = strings.TrimPrefix(key, k.transfer(""))
	}
	accounts := make([]string, benchAccounts)
	for i := range accounts {
		accounts[i] = k.account(i + 1)
	}
	values, err := k.client.MGet(ctx, accounts...).Result()
	if err != nil {
		return nil, 0, err
	}
	for _, value := range values {
		if text, exists := value.(string); exists {
			n, err := strconv.Atoi(text)
			if err != nil {
				return nil, 0, err
			}
			balance += n
		}
	}
	return transfers, balance, nil
}

func (k *redisBank) close() { _ = k.client.Close() }
