-- Evaluates commands against the data, and plans their writes without making any.

local maxInteger = 2 ^ 53 - 1
local maxReadBytes = 4 * 1024 * 1024

-- A plan has:
--   writes   the commands to send, in order
--   stored   the commands that a prepared branch keeps for its commit
--   results  for each command except set, the value after it, or false
--   keys     the state of each key after the commands so far, in order of first use and by name
--   fields   the hash fields that are used and were stored before the first command
--
-- A key, and each of its fields, is a slot:
--   present   it exists
--   value     its value, if that has been read or written
--   replaced  it has been set or deleted, which discards its expiry
--   written   a command writes to it (only for a key)

local function keyOf(plan, name)
  local key = plan.byName[name]
  if not key then
    local kind = run('TYPE', name).ok
    key = {name = name, type = kind, present = kind ~= 'none', fields = {}}
    key.size = kind == 'hash' and run('HLEN', name) or 0
    plan.byName[name] = key
    table.insert(plan.keys, key)
  end
  return key
end

local function slotOf(plan, key, field)
  if not field then return key end
  if not key.fields[field] then
    local stored = key.type == 'hash' and not key.replaced and run('HEXISTS', key.name, field) == 1
    key.fields[field] = {present = stored}
    if stored then table.insert(plan.fields, {key.name, field}) end
  end
  return key.fields[field]
end

-- load makes slot.value valid. It returns false if that would read too much.
local function load(plan, slot, c)
  if not slot.present or slot.value then return true end
  plan.readBytes = plan.readBytes + (c.field and run('HSTRLEN', c.key, c.field) or run('STRLEN', c.key))
  if plan.readBytes > maxReadBytes then return false end
  slot.value = c.field and run('HGET', c.key, c.field) or run('GET', c.key)
  return true
end

local function store(key, slot, value)
  if slot ~= key and not slot.present then key.size = key.size + 1 end
  slot.present, slot.value = true, value
  key.present, key.type = true, slot == key and 'string' or 'hash'
end

local function remove(key, slot)
  if slot ~= key then
    if not slot.present then return end
    slot.present, slot.value, slot.replaced = false, nil, true
    key.size = key.size - 1
    if key.size > 0 then return end -- Redis deletes a hash with its last field
  end
  key.present, key.value, key.replaced, key.type, key.fields, key.size = false, nil, true, 'none', {}, 0
end

-- requiredType returns the type that a command needs if its key exists, or nil if any will do.
local function requiredType(c)
  if c.field then return 'hash' end
  if c.op == 'push' then return 'list' end
  if c.op == 'append' then return 'stream' end
  if c.op == 'delete' and not c.expect then return nil end
  return 'string'
end

-- streamIsFull reports whether XADD might be unable to generate a greater id.
local function streamIsFull(name)
  local info = run('XINFO', 'STREAM', name)
  for i = 1, #info, 2 do
    if info[i] == 'last-generated-id' then return info[i + 1]:find('^18446744073709551615%-') ~= nil end
  end
end

-- Each operation returns its write, if any. To refuse, it returns nil, a class and a reason. It sets c.stored if the
-- commit must run another command in its place.
local operations = {}

function operations.get() end

function operations.set(c, key, slot)
  store(key, slot, c.value)
  slot.replaced = true
  if c.field then return {'HSET', c.key, c.field, c.value} end
  if c.ttl then return {'SET', c.key, c.value, 'PX', c.ttl} end
  return {'SET', c.key, c.value}
end

function operations.delete(c, key, slot)
  remove(key, slot)
  return c.field and {'HDEL', c.key, c.field} or {'UNLINK', c.key}
end

function operations.add(c, key, slot)
  local text = slot.value or '0'
  -- INCRBY accepts only the canonical form.
  if text ~= '0' and not text:find('^%-?[1-9][0-9]*$') then return nil, 'type', 'the value is not an integer' end
  local before = tonumber(text)
  local after = before + tonumber(c.by)
  if math.abs(before) > maxInteger or math.abs(after) > maxInteger then
    return nil, 'bound', 'the value or the sum is beyond ' .. decimal(maxInteger) .. ' or its negative'
  end
  if c.min and after < tonumber(c.min) then return nil, 'bound', 'the sum would be below the min of ' .. c.min end
  if c.max and after > tonumber(c.max) then return nil, 'bound', 'the sum would be above the max of ' .. c.max end
  if c.ttl and not slot.present then
    -- An older agent may commit the branch, and would ignore the ttl of an add. With absent, the set cannot overwrite
    -- a value that another client has written since. This version then commits the add instead.
    local add = {at = c.at, op = 'add', key = c.key, by = c.by, min = c.min, max = c.max, absent = c.absent}
    c.stored = {at = c.at, op = 'set', key = c.key, value = decimal(after), ttl = c.ttl, absent = true, otherwise = add}
    return operations.set(c.stored, key, slot)
  end
  store(key, slot, decimal(after))
  return c.field and {'HINCRBY', c.key, c.field, c.by} or {'INCRBY', c.key, c.by}
end

function operations.push(c, key)
  key.present, key.type = true, 'list'
  return {'RPUSH', c.key, c.value}
end

function operations.append(c, key)
  if key.present and not key.appended then
    if not redis.acl_check_cmd('XINFO', 'STREAM', c.key) then
      return nil, 'permission', "the agent's user may not run XINFO STREAM on the key: grant +xinfo|stream"
    end
    if streamIsFull(c.key) then return nil, 'limit', 'the stream has run out of ids' end
  end
  key.present, key.type, key.appended = true, 'stream', true
  return {'XADD', c.key, '*', unpack(c.fields)}
end

-- step adds one command to the plan. To refuse, it returns a class and a reason.
local function step(plan, c)
  if not redis.acl_check_cmd('GET', c.key) then return 'permission', "the agent's user may not read the key" end
  local key, required = keyOf(plan, c.key), requiredType(c)
  if key.present and required and key.type ~= required then
    return 'type', 'the key holds a ' .. key.type .. ', not a ' .. required
  end
  local slot = slotOf(plan, key, c.field)
  if c.otherwise and slot.present then return step(plan, c.otherwise) end
  if c.absent and slot.present then return 'expectation', 'expected no value, but there is one' end
  if c.exists and not slot.present then return 'expectation', 'expected a value, but there is none' end
  if (c.expect or c.op == 'get' or c.op == 'add') and not load(plan, slot, c) then
    return 'limit', 'the branch reads more than ' .. maxReadBytes .. ' bytes'
  end
  if c.expect and slot.value ~= c.expect then
    return 'expectation', slot.present and 'the value is not the expected one' or 'expected a value, but there is none'
  end
  local write, class, reason = operations[c.op](c, key, slot)
  if class then return class, reason end
  if write and not redis.acl_check_cmd(unpack(write)) then
    return 'permission', "the agent's user may not run " .. write[1] .. ' on the key'
  end
  if write then
    key.written = true
    table.insert(plan.writes, write)
    table.insert(plan.stored, c.stored or c)
  end
  -- Results stay in the record after the branch has ended, and the agent already knows the value of a set.
  if c.op ~= 'set' then table.insert(plan.results, slot.value or false) end
end

-- evaluate returns the plan for commands, or nil, a class and a reason. A commit skips the reads: they took effect in
-- the prepare, so a later write by another client does not invalidate those reads. Only older agents store reads.
local function evaluate(commands, skipReads)
  local plan = {writes = {}, stored = {}, results = {}, keys = {}, byName = {}, fields = {}, readBytes = 0}
  for _, c in ipairs(commands) do
    if not (skipReads and c.op == 'get') then
      local class, reason = step(plan, c)
      if class then return nil, class, c.at .. ': ' .. reason end
    end
  end
  return plan
end
