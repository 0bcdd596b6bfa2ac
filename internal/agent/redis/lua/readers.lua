-- The keys that prepared branches only read. Any number of branches may read a key, and no branch may write it meanwhile.
--
-- Readers cannot be listed in reservedKey: that hash has one holder for each key, and older agents delete the holder
-- of every key in the stored commands. An older agent that ends a branch leaves the branch's entries in readersKey.
-- An entry therefore counts only while its branch is prepared.

local readersKey = call.prefix .. ':readers'
local digestLength = 40

-- An entry is the key's digest, a slash and the branch's id, so the entries of one key are adjacent.
local function readerEntry(name) return redis.sha1hex(name) .. '/' .. call.id end
local function readerIn(entry) return entry:sub(digestLength + 2) end

local function isPrepared(id) return run('HGET', recordKey(id), 'state') == 'prepared' end

-- findReader returns a prepared branch that has read the key, or nil. It deletes the void entries that it passes.
local function findReader(name)
  local digest = redis.sha1hex(name)
  while true do
    local entry = run('ZRANGE', readersKey, '[' .. digest .. '/', '(' .. digest .. '0', 'BYLEX', 'LIMIT', 0, 1)[1] -- '0' follows '/'
    if not entry then return nil end
    if isPrepared(readerIn(entry)) then return readerIn(entry) end
    run('ZREM', readersKey, entry)
  end
end
