-- Commits or rolls back a branch, or returns its outcome if it has ended. Returns {outcome, reason}. A non-empty reason
-- means that this call found the commit impossible. A third element means that a key or field is about to expire.
-- ARGV[2] is the grace period of such a key or field, in milliseconds.

local expiring

-- expire sets an expiry with PEXPIRE or HPEXPIRE, or with the command's variant for an absolute time. For a time in the
-- past, Redis would announce the event "del" and not "expired". So such a key or field gets the grace period.
local function expire(command, name, at, ...)
  if tonumber(at) < nowMs() + ARGV[2] and redis.acl_check_cmd(command, name, ARGV[2], 'NX', ...) then
    write(command, name, ARGV[2], 'NX', ...)
    expiring = 'expiring'
  else
    write(command .. 'AT', name, at, 'NX', ...)
  end
end

-- restoreExpiry restores each suspended expiry, unless the plan has replaced its key or field. NX keeps an
-- expiry that another client has set since.
local function restoreExpiry(record, plan)
  for _, e in ipairs(cmsgpack.unpack(record.expiries)) do
    local at, name, field = e[1], e[2], e[3]
    local key = plan and plan.byName[name] or {type = run('TYPE', name).ok, fields = {}}
    if not key.replaced and not field then
      expire('PEXPIRE', name, at)
    elseif not key.replaced and key.type == 'hash' and not (key.fields[field] or {}).replaced then
      expire('HPEXPIRE', name, at, 'FIELDS', '1', field)
    end
  end
end

local function finishPrepared(record)
  local commands, plan, class, reason = cjson.decode(record.commands)
  if call.commit then
    plan, class, reason = evaluate(commands, true)
    if class == 'permission' then return redis.error_reply('NOPERM ' .. reason) end -- an operator can fix this
  end
  for _, w in ipairs(plan and plan.writes or {}) do table.insert(writes, w) end
  restoreExpiry(record, plan)
  for _, c in ipairs(commands) do write('HDEL', reservedKey, c.key) end
  for _, entry in ipairs(record.reads and cmsgpack.unpack(record.reads) or {}) do write('ZREM', readersKey, entry) end
  local outcome = plan and 'committed' or 'rolled_back'
  update('state', outcome)
  write('HDEL', recordKey(call.id), 'commands', 'expiries', 'reads')
  write('ZREM', preparedKey, call.id)
  write('ZADD', endedKey(record.scope), '0', call.id)
  return flush({outcome, reason and 'another client changed a reserved key: ' .. reason or '', expiring})
end

-- releaseEvicted frees the keys of a branch that is listed as prepared, although it has no prepared record.
-- The server has evicted that record, and with it the commands and the suspended expiries. releaseEvicted
-- returns false for any other branch.
local function releaseEvicted()
  if #run('ZRANGE', preparedKey, '[' .. call.id, '[' .. call.id, 'BYLEX') == 0 then return false end
  local reserved = run('HGETALL', reservedKey)
  for i = 1, #reserved, 2 do
    if reserved[i + 1] == call.id then write('HDEL', reservedKey, reserved[i]) end
  end
  for _, entry in ipairs(run('ZRANGE', readersKey, 0, -1)) do
    if readerIn(entry) == call.id then write('ZREM', readersKey, entry) end
  end
  write('ZREM', preparedKey, call.id)
  return true
end

local record = readRecord()
local stale = record and admit(record)
if stale then return stale end
if record and record.state == 'prepared' then return finishPrepared(record) end
local evicted = releaseEvicted()
if not record then
  -- A commit removes its branch from the set of prepared branches, so an evicted branch that was still in the set has
  -- not committed.
  if call.commit and not evicted then return {'unknown', ''} end
  if not belowWatermark() then create('rolled_back') end -- below the watermark, no prepare can succeed anyway
  return flush({'rolled_back', call.commit and "the server has evicted the branch's record" or ''})
end
if record.state == 'committed' or record.state == 'read_only' and call.commit then return flush({'committed', ''}) end
if record.state == 'read_only' then update('state', 'rolled_back') end -- so that a late prepare votes no
return flush({'rolled_back', ''})
