-- This file precedes every script that takes a scriptCall. ARGV[1] is that scriptCall in JSON; see scripts.go.

local call = cjson.decode(ARGV[1])
local metaKey = KEYS[1]
local reservedKey = call.prefix .. ':reserved'
local preparedKey = call.prefix .. ':prepared'

local function recordKey(id) return call.prefix .. ':branch:' .. id end
local function endedKey(scope) return call.prefix .. ':ended:' .. scope end
local function watermarkField(scope) return 'forgotten:' .. scope end

-- run is redis.call, except that its error names a permission that the user lacks. The server's own error does not.
local function run(...)
  local reply = redis.pcall(...)
  if type(reply) ~= 'table' or not reply.err then return reply end
  if redis.acl_check_cmd(...) then error(reply) end
  error(redis.error_reply("NOPERM the agent's user may not run " .. (...) .. ' on one of the keys'))
end

-- After a flush, or on another server, the records are gone and their absence proves nothing.
if run('HGET', metaKey, 'identity') ~= call.identity then
  return redis.error_reply('ASSENT_IDENTITY')
end

-- less compares bytes. Lua's own comparison of strings depends on the server's locale.
local function less(a, b)
  for i = 1, math.min(#a, #b) do
    local x, y = a:byte(i), b:byte(i)
    if x ~= y then return x < y end
  end
  return #a < #b
end

-- decimal formats an integer. Lua's own conversion keeps only 14 digits.
local function decimal(n) return string.format('%.0f', n) end

local function nowMs()
  local time = run('TIME')
  return time[1] * 1000 + math.floor(time[2] / 1000)
end

-- raise stores value in a field of the meta hash if value is greater than the stored value. It returns the
-- greater of the two.
local function raise(field, value)
  local stored = run('HGET', metaKey, field)
  if stored and not less(stored, value) then return stored end
  run('HSET', metaKey, field, value)
  return value
end
