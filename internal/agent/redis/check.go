package redis

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	goredis "github.com/redis/go-redis/v9"

	"github.com/assent-tx/assent/participant"
)

// minVersion is the first major version with script flags, PEXPIRETIME and redis.acl_check_cmd.
const minVersion = 7

// checkServer rejects a server that could lose a vote. It runs on every new connection, because the server may
// have been restarted with other settings, or the address may lead to another server by now.
func checkServer(ctx context.Context, conn *goredis.Conn, aof *appendLog, trustSettings bool) error {
	info, err := readInfo(conn.Info(ctx))
	if err != nil {
		return err
	}
	if err := checkInfo(info); err != nil {
		return participant.Unavailable(err)
	}
	settings := getSyncSettings(ctx)
	_ = conn.Process(ctx, settings) // the command keeps the error
	// Report a wrong setting in preference to a pending rewrite, because the end of the rewrite would not
	// fix the setting.
	return cmp.Or(checkSyncSettings(settings, trustSettings), aof.check(ctx, conn))
}

// readInfo parses the reply to INFO.
func readInfo(reply *goredis.StringCmd) (serverInfo, error) {
	text, err := reply.Result()
	if code, _ := serverError(err); code == "NOPERM" {
		return nil, participant.Unavailable(errors.New("the agent's user may not run INFO, which is needed to check the server: grant +info"))
	}
	return parseInfo(text), err
}

// readConfig returns the reply to CONFIG GET, which is empty if the server does not reveal its settings.
func readConfig(reply *goredis.MapStringStringCmd) (serverInfo, error) {
	config, err := reply.Result()
	if code, _ := serverError(err); code == "NOPERM" || code == "ERR" { // ERR: the command is renamed or disabled
		return serverInfo{}, nil
	}
	return config, err
}

func getSyncSettings(ctx context.Context) *goredis.MapStringStringCmd {
	return goredis.NewMapStringStringCmd(ctx, "config", "get", "appendonly", "appendfsync", "no-appendfsync-on-rewrite")
}

// checkSyncSettings checks the reply to getSyncSettings.
func checkSyncSettings(settings *goredis.MapStringStringCmd, trustSettings bool) error {
	config, err := readConfig(settings)
	if err != nil {
		return err
	}
	if err := checkSyncing(config, trustSettings); err != nil {
		return participant.Unavailable(err)
	}
	return nil
}

func checkSyncing(config map[string]string, trustSettings bool) error {
	switch {
	case config["appendfsync"] == "" && trustSettings:
		return nil
	case config["appendfsync"] == "":
		return errors.New("the server does not reveal appendfsync to CONFIG GET: grant +config|get to the agent's user, " +
			"or make sure of appendfsync always and no-appendfsync-on-rewrite no yourself, and use --trust-settings")
	case config["appendonly"] == "no":
		return unsafeSetting("appendonly", "no", "yes")
	case config["appendfsync"] != "always":
		return unsafeSetting("appendfsync", config["appendfsync"], "always")
	case config["no-appendfsync-on-rewrite"] == "yes":
		return unsafeSetting("no-appendfsync-on-rewrite", "yes", "no")
	}
	return nil
}

func unsafeSetting(name, value, required string) error {
	return fmt.Errorf(
		"the server has %[1]s %.32[2]s, so a crash could lose a vote: run CONFIG SET %[1]s %[3]s, and change its configuration file too",
		name, value, required)
}

func parseInfo(text string) serverInfo {
	info := serverInfo{}
	for line := range strings.Lines(text) {
		if name, value, ok := strings.Cut(strings.TrimSpace(line), ":"); ok {
			info[name] = value
		}
	}
	return info
}

// checkInfo checks what INFO shows. Valkey reports the version of Redis that it is compatible with.
func checkInfo(info serverInfo) error {
	major, _, _ := strings.Cut(info["redis_version"], ".")
	version, _ := strconv.Atoi(major) // 0 if it is missing
	switch policy := info["maxmemory_policy"]; {
	case info["redis_mode"] == "sentinel" || info["server_mode"] == "sentinel":
		return errors.New("the server is a Sentinel: specify the address of the primary in the DSN")
	case version < minVersion:
		return fmt.Errorf("the server has version %.32q: Redis %d or later, or Valkey, is required", info["redis_version"], minVersion)
	case info["cluster_enabled"] == "1":
		return errClusterMode
	case info["role"] != "master":
		return errReplica
	case strings.HasPrefix(policy, "allkeys-"):
		return fmt.Errorf("the server has maxmemory-policy %.32s, which can evict the agent's records: "+
			"use noeviction or a volatile-* policy", policy)
	}
	return nil
}

var errReplica = errors.New("the server is a replica: specify the address of the primary in the DSN")

var errClusterMode = errors.New("the server is in cluster mode, which the agent does not support: " +
	"a branch and its record must be on one server")

// rightsScript tests the commands that any branch may need, and returns those that the user may not run on the keys
// KEYS[1] and ARGV[1]. Rights to write the application's data are not tested here. A branch that lacks such a right
// votes no, so that the user's rights can be restricted.
var rightsScript = goredis.NewScript(evenWhenFull + `
local missing = {}
for _, command in ipairs({
  'TIME', 'TYPE k', 'GET k', 'STRLEN k', 'UNLINK k', 'PERSIST k', 'PEXPIRETIME k', 'PEXPIREAT k 1',
  'HGET k f', 'HMGET k f', 'HGETALL k', 'HEXISTS k f', 'HLEN k', 'HSTRLEN k f', 'HSET k f 1', 'HSETNX k f 1', 'HDEL k f',
  'ZADD k 0 f', 'ZREM k f', 'ZCARD k', 'ZRANGE k 0 1',
}) do
  for _, key in ipairs({KEYS[1], ARGV[1]}) do
    local words = {}
    for word in command:gmatch('%S+') do table.insert(words, word == 'k' and key or word) end
    if not redis.acl_check_cmd(unpack(words)) then
      table.insert(missing, '+' .. words[1]:lower())
      break
    end
  end
end
return missing`)

// checkRights rejects a user that could prepare a branch, but not end it.
func (d *database) checkRights(ctx context.Context) error {
	keys, args := []string{d.metaKey()}, d.prefix+":branch:"
	missing, err := rightsScript.Eval(ctx, d.client, keys, args).StringSlice()
	if err == nil { // the other scripts are sent by their digests
		err = rightsScript.EvalSha(ctx, d.client, keys, args).Err()
	}
	if code, _ := serverError(err); code == "NOPERM" {
		missing, err = []string{"+eval", "+evalsha"}, nil
	}
	if len(missing) > 0 {
		return fmt.Errorf("the agent's user lacks rights: grant ~%s:* and %s", d.prefix, strings.Join(missing, " "))
	}
	return err
}
