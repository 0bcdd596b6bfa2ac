-- The record of the call's branch, and the writes of a script that changes it.

local writes = {}

local function write(...) table.insert(writes, {...}) end

-- flush sends the collected writes and returns reply. An error undoes nothing, so flush first checks for the one cause
-- of errors that evaluation cannot rule out: rights that were revoked after the agent connected.
local function flush(reply)
  for _, w in ipairs(writes) do
    if not redis.acl_check_cmd(unpack(w)) then
      return redis.error_reply("NOPERM the agent's user may not run " .. w[1] .. ' on one of the keys')
    end
  end
  for _, w in ipairs(writes) do redis.call(unpack(w)) end
  return reply
end

local function readRecord()
  local list = run('HGETALL', recordKey(call.id))
  if #list == 0 then return nil end
  local record = {}
  for i = 1, #list, 2 do record[list[i]] = list[i + 1] end
  return record
end

local function update(...) write('HSET', recordKey(call.id), ...) end

local function create(state, ...)
  update('state', state, 'term', call.term, 'token', call.token, 'scope', call.scope, ...)
  write('ZADD', state == 'prepared' and preparedKey or endedKey(call.scope), '0', call.id)
end

-- admit returns an error if the call's term or token is older than the one in the record. Otherwise it records the
-- call's term and token. An empty term or token is neither checked nor recorded.
local function admit(record)
  for _, field in ipairs({'term', 'token'}) do
    if call[field] ~= '' and call[field] ~= record[field] then
      if less(call[field], record[field]) then
        return redis.error_reply('ASSENT_STALE the ' .. field .. ' is older than the one seen')
      end
      update(field, call[field])
    end
  end
end

local function belowWatermark()
  return less(call.id, run('HGET', metaKey, watermarkField(call.scope)) or '')
end
