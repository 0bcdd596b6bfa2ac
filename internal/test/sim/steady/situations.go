package steady

import "github.com/assent-tx/assent/internal/test/sim"

// The situations that a batch of seeds must reach.
var (
	situations sim.Situations

	ServiceSilent       = situations.New("service silent for long")
	ShardAway           = situations.New("shard away for long")
	ClockAhead          = situations.New("clock ahead by minutes or hours")
	ClockBehind         = situations.New("clock behind by minutes or hours")
	ClockSetRight       = situations.New("such a clock set right")
	ClientCorrected     = situations.New("client with a wrong clock told what time it is")
	Restarted           = situations.New("node restarted")
	BackedUpWithOpen    = situations.New("shard with open transactions backed up")
	Restored            = situations.New("cluster and participants restored from the backup")
	LostByRestore       = situations.New("transaction that a restore has lost: not known, and never begun again")
	SeveralShards       = situations.New("transaction with locks at several shards")
	ReadOnly            = situations.New("read-only transaction")
	OnePhase            = situations.New("one-phase transaction")
	HurtAnswered        = situations.New("transaction that named what is in trouble answered")
	Contested           = situations.New("one key used again and again by all shards")
	AsManyAsMayBeOpen   = situations.New("as many transactions owed to a silent service as may be open")
	MoreClaimsThanSwept = situations.New("more claims of other shards than are asked about at once")
	AllForgotten        = situations.New("everything forgotten")
)

// FasterThanOneForget needs a higher load than a batch generates. TestRealLimits reaches it.
const FasterThanOneForget sim.Situation = "more transactions end in a second than one record forgets"
