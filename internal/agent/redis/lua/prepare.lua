-- Prepares a branch, or repeats its vote. ARGV[2] holds its commands.
-- Returns {vote, class, reason, results}. The class is empty for a repeated vote.

local maxResultBytes, maxEncodedBytes = 512000, 1000000

local function no(class, reason) return {'no', class, reason, {}} end

local function repeatVote(record)
  if record.state == 'refused' then return {record.class == 'reserved' and 'conflict' or 'no', '', record.reason, {}} end
  if record.state == 'rolled_back' then return no('', 'the branch was rolled back') end
  if call.mismatch then return no('', call.refusal) end
  if call.digest ~= record.digest then return no('', 'this branch was prepared with different operations') end
  if call.one_phase ~= (record.one_phase == '1') then
    -- A yes would imply the wrong state, and a no would contradict the earlier vote.
    return redis.error_reply('ASSENT_STALE the branch was prepared with the opposite one_phase')
  end
  return {record.state == 'read_only' and 'read_only' or 'yes', '', '', cmsgpack.unpack(record.results)}
end

local function refuse(class, reason)
  create('refused', 'class', class, 'reason', reason)
  return flush({class == 'reserved' and 'conflict' or 'no', class, reason, {}})
end

-- fitResponse reports whether the values of all commands fit into a response, as JSON strings or in base64.
local function fitResponse(commands, results)
  local values, bytes, encodedBytes = {}, 0, 0
  for _, value in ipairs(results) do table.insert(values, value or '') end
  for _, c in ipairs(commands) do table.insert(values, c.op == 'set' and c.value or '') end
  for _, value in ipairs(values) do bytes = bytes + #value end
  if bytes > maxResultBytes then return false end
  if 6 * bytes <= maxEncodedBytes then return true end -- the longest escape of a byte is \u0000
  for _, value in ipairs(values) do encodedBytes = encodedBytes + math.max(#cjson.encode(value), #value * 4 / 3) end
  return encodedBytes <= maxEncodedBytes
end

-- persistField removes a field's expiry, if possible by writing its value again. After HPERSIST, the field could still
-- expire in a restart: Redis drops the expired fields of its base file before it replays the later commands.
local function persistField(name, field)
  if redis.acl_check_cmd('HGET', name, field) and redis.acl_check_cmd('HSET', name, field, '') then
    write('HSET', name, field, run('HGET', name, field))
  else
    write('HPERSIST', name, 'FIELDS', '1', field)
  end
end

-- suspendExpiry keeps the keys that the plan writes, and the fields that it uses in them, from expiring or being
-- evicted before the commit. It returns {time, key} or {time, key, field} for each suspended expiry, the fields first.
-- It returns nil if the user may not read a field's expiry.
local function suspendExpiry(plan)
  local expiries = {}
  -- acl_check_cmd raises an error for an unknown command, so the pcall tests whether fields can expire on this server.
  -- They can since Redis 7.4 and Valkey 9.
  if #plan.fields > 0 and pcall(redis.acl_check_cmd, 'HPEXPIRETIME', metaKey, 'FIELDS', '1', 'identity') then
    for _, f in ipairs(plan.fields) do
      if plan.byName[f[1]].written then
        if not redis.acl_check_cmd('HPEXPIRETIME', f[1], 'FIELDS', '1', f[2]) then return nil end
        local at = run('HPEXPIRETIME', f[1], 'FIELDS', '1', f[2])[1]
        if at >= 0 and at <= maxInteger then
          table.insert(expiries, {decimal(at), f[1], f[2]})
          persistField(f[1], f[2])
        end
      end
    end
  end
  for _, key in ipairs(plan.keys) do
    local at = key.written and run('PEXPIRETIME', key.name) or -1
    if at >= 0 and at <= maxInteger then -- a later time cannot be restored exactly, and never comes
      table.insert(expiries, {decimal(at), key.name})
      write('PERSIST', key.name)
    end
  end
  return expiries
end

if run('HGET', metaKey, 'cluster') ~= call.cluster then
  return redis.error_reply('ASSENT_CLUSTER')
end
local record = readRecord()
if record then return admit(record) or flush(repeatVote(record)) end
if call.forgotten or belowWatermark() then -- write no record, because it might never be deleted
  return no('', 'the transaction has ended and is forgotten (its id is below forgotten_below)')
end
if call.refusal then return refuse('payload', call.refusal) end

local commands, gets = cjson.decode(ARGV[2]), false
for _, c in ipairs(commands) do
  gets = gets or c.op == 'get'
  -- Even a read of a reserved key is refused: the holder's transaction may have committed, so the stored value may be
  -- out of date. A holder that has lost its record to an eviction can never commit, so its reservation is void.
  local holder = run('HGET', reservedKey, c.key)
  if holder and isPrepared(holder) then
    return refuse('reserved', c.at .. ': the key is reserved by transaction ' .. holder:sub(1, 36) .. ': declare a lock key to wait for it instead')
  end
  local reader = c.op ~= 'get' and findReader(c.key)
  if reader then
    return refuse('reserved', c.at .. ': the key is reserved for reading by transaction ' .. reader:sub(1, 36) ..
      ': declare a lock key in both transactions, exclusive in this one, to wait for it instead')
  end
end
local plan, class, reason = evaluate(commands, false)
if not plan then return refuse(class, reason) end

-- A later command may delete what a get returns, so such results must never be omitted. The other commands return only
-- counters and the client's own values.
local results = plan.results
if gets and not fitResponse(commands, results) then
  return refuse('limit', 'the results have more than ' .. maxResultBytes .. ' bytes, or ' .. maxEncodedBytes .. ' as JSON: get less at once')
end
local function createWithResults(state, ...)
  create(state, 'digest', call.digest, 'one_phase', call.one_phase and '1' or '0', 'results', cmsgpack.pack(results), ...)
end
if #plan.writes == 0 then
  createWithResults('read_only')
  return flush({'read_only', 'read_only', '', results})
end
if call.one_phase then
  writes = plan.writes
  createWithResults('committed')
  return flush({'yes', 'yes', '', results})
end

local expiries = suspendExpiry(plan)
if not expiries then
  writes = {}
  return refuse('permission', "the agent's user may not run HPEXPIRETIME on a hash: grant +hpexpiretime")
end
for _, w in ipairs(writes) do
  if not redis.acl_check_cmd(unpack(w)) then
    writes = {}
    return refuse('permission', "a key has an expiry, and the agent's user may not run " .. w[1] .. ' on it')
  end
end
local reads = {}
for _, key in ipairs(plan.keys) do
  if key.written then
    write('HSET', reservedKey, key.name, call.id)
  else
    table.insert(reads, readerEntry(key.name))
    write('ZADD', readersKey, '0', reads[#reads])
  end
end
createWithResults('prepared', 'cluster', call.cluster, 'since', decimal(nowMs()),
  'commands', cjson.encode(plan.stored), 'expiries', cmsgpack.pack(expiries))
if #reads > 0 then update('reads', cmsgpack.pack(reads)) end
if call.decided_by then update('decided_by', call.decided_by) end
return flush({'yes', 'yes', '', results})
