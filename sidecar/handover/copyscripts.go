package handover

import "github.com/redis/go-redis/v9"

// copyScripts are the steps of a transfer and of a ledger. They answer with strings only. They refuse to act with the
// errors REVOKED (the guard holds another token) and STALE (the marker is of a later epoch); see scriptError.
type copyScripts struct {
	// KEYS: keys. ARGV: max value, bytes, strings by value, with digests, max value of a type that can go in pieces.
	// For as many keys as fit: type, how, life in ms, end of life, bytes, value, heat, digest.
	// Then the server's time before it read them
	read *redis.Script
	// KEYS: marker, guard, ledger, keys. ARGV: epoch, token, use the ledger, database, the most keys that the ledger
	// may list (empty: all, and no other key is replaced); for each key: how, end of life, value, heat.
	// For each key its outcome, or "-" and the server's error
	store *redis.Script
	// KEYS: claim. ARGV: value, force. What the claim holds then
	claim *redis.Script
	// KEYS: claim. ARGV: what it must hold (empty: nothing), value. What the claim holds then
	swap *redis.Script
	// KEYS: claim, ledger. ARGV: token, the seal
	seal *redis.Script
	// KEYS: claim, ledger. ARGV: token, count, database. How many copies it has deleted
	discard *redis.Script
	// KEYS: ledger. ARGV: database. How many more keys the database has than the ledger lists
	surplus *redis.Script
	// KEYS: keys. Those that are streams with consumer groups
	grouped *redis.Script
	// KEYS: keys. ARGV: 1: those that have more than a moment to live, 0: those that are missing
	living *redis.Script
	// KEYS: keys. Those that exist
	existing *redis.Script
}

// payload gives what DUMP makes of a key, or nil where that is too large or not allowed, and about how much memory the
// key takes: DUMP compresses.
const payload = `
local function payload(key, most)
  local size = tonumber(redis.pcall('MEMORY', 'USAGE', key)) or 0
  if size > tonumber(most) then return nil, size end
  local value = redis.pcall('DUMP', key)
  if type(value) == 'string' and #value <= tonumber(most) then return value, size end
  return nil, size
end
`

// digest tells whether a key has changed. It is empty where DUMP is not allowed.
const digest = `
local function digest(key)
  local value = redis.pcall('DUMP', key)
  return type(value) == 'string' and redis.sha1hex(value) or ''
end
`

// inDatabase has within, which calls f in a database and returns to database 0, where ringside's own keys are.
// So one script can check a claim, change a key of a whole database and list it. In database 0 it needs no right
// to SELECT.
const inDatabase = `
local function within(db, f, ...)
  if db == '0' then return f(...) end
  redis.call('SELECT', db)
  local result = f(...)
  redis.call('SELECT', 0)
  return result
end
`

// picking makes a script that returns those of its keys for which a condition on key holds.
func picking(condition string) *redis.Script {
	return redis.NewScript(`
local picked = {}
for _, key in ipairs(KEYS) do
  if ` + condition + ` then picked[#picked + 1] = key end
end
return picked`)
}

func newCopyScripts() copyScripts {
	return copyScripts{
		read: redis.NewScript(payload + digest + readHeat + `
local divisible = {string = true, list = true, set = true, zset = true, hash = true, stream = true}
local answer, bytes, time = {}, 0, redis.call('TIME')
for _, key in ipairs(KEYS) do
  local life, heat = redis.call('PTTL', key), heatOf(key)
  local at = life >= 0 and tonumber(redis.pcall('PEXPIRETIME', key)) or -1
  local kind, how, value, size = redis.call('TYPE', key).ok, 'gone', '', 0
  if kind == 'string' and ARGV[3] == '1' and redis.call('STRLEN', key) <= tonumber(ARGV[2]) then
    how, value = 'string', redis.call('GET', key)
  elseif kind ~= 'none' then
    value, size = payload(key, divisible[kind] and ARGV[5] or ARGV[1])
    how = value and 'dump' or 'pieces'
  end
  value = value or ''
  local sum = ARGV[4] ~= '1' and '' or how == 'dump' and redis.sha1hex(value) or digest(key)
  size = math.max(size, #value)
  local fields = {kind, how, string.format('%.0f', life), string.format('%.0f', at), string.format('%.0f', size),
    value, heat, sum}
  for _, field in ipairs(fields) do answer[#answer + 1] = field end
  bytes = bytes + size
  if bytes >= tonumber(ARGV[2]) then break end
end
answer[#answer + 1] = string.format('%.0f', time[1] * 1000 + math.floor(time[2] / 1000))
return answer`),
		store: redis.NewScript(fence + inDatabase + payload + writeHeat + `
if ARGV[1] ~= '' and fence(0, ARGV[1]) then return redis.error_reply('STALE marker') end
if ARGV[2] ~= '' and redis.call('GET', KEYS[2]) ~= ARGV[2] then return redis.error_reply('REVOKED guard') end
local ledger, db = ARGV[3] == 'true' and KEYS[3], ARGV[4]
local most = ledger and tonumber(ARGV[5])

local function restore(key, at, value, heat)
  return redis.pcall('RESTORE', key, at, value, 'REPLACE', 'ABSTTL', withHeat(heat)).err
end

local function put(key, how, at, value, heat)
  if how == 'dump' then return restore(key, at, value, heat) end
  local refused
  if how == 'string' then refused = redis.pcall('SET', key, value).err else refused = redis.pcall('RENAME', value, key).err end
  if refused then return refused end
  if at == '0' then redis.call('PERSIST', key) else redis.call('PEXPIREAT', key, at) end
  -- Only RESTORE sets the heat, so a key of up to 1 MiB is restored from the server's own payload.
  local own = heat ~= '' and limited() and payload(key, 1048576)
  if own then restore(key, at, own, heat) end
end

local function change(key, ours, how, at, value, heat)
  if not ours and redis.call('EXISTS', key) == 1 then
    if not most then return how == 'gone' and 'gone' or 'there' end
    ours = true
  end
  if how == 'gone' then
    if ours then redis.call('UNLINK', key) end
    return ours and 'dropped' or 'gone'
  end
  local refused = put(key, how, at, value, heat)
  return refused and '-' .. refused or ours and 'updated' or 'new'
end

local function store(key, how, at, value, heat)
  local ours = ledger and redis.call('SISMEMBER', ledger, key) == 1
  local visits = how == 'staged' and db ~= '0'
  if visits then
    local moved = redis.pcall('MOVE', value, db)
    if moved ~= 1 then return '-' .. (moved == 0 and 'ERR no such key' or moved.err) end
  end
  local outcome = within(db, change, key, ours, how, at, value, heat)
  if visits then within(db, redis.call, 'UNLINK', value) end
  if outcome == 'dropped' then redis.call('SREM', ledger, key) end
  if outcome == 'new' and ledger and not (most and redis.call('SCARD', ledger) >= most) then
    redis.call('SADD', ledger, key)
  end
  return outcome
end

local answer = {}
for i = 1, #KEYS - 3 do answer[i] = store(KEYS[i + 3], unpack(ARGV, 4 * i + 2, 4 * i + 5)) end
return answer`),
		claim: redis.NewScript(`
local now = redis.call('GET', KEYS[1])
if ARGV[2] ~= '1' and (now == 'sealed' or now == 'cancelled') then return now end
redis.call('DEL', KEYS[1])
redis.call('SET', KEYS[1], ARGV[1])
return ARGV[1]`),
		swap: redis.NewScript(`
local now = redis.call('GET', KEYS[1]) or ''
if now ~= ARGV[1] then return now end
redis.call('DEL', KEYS[1])
redis.call('SET', KEYS[1], ARGV[2])
return ARGV[2]`),
		seal: redis.NewScript(`
if redis.call('GET', KEYS[1]) ~= ARGV[1] then return redis.error_reply('REVOKED claim') end
if redis.call('EXISTS', KEYS[2]) == 0 then redis.call('DEL', KEYS[1]) end
return redis.pcall('SET', KEYS[1], ARGV[2])`),
		discard: redis.NewScript(inDatabase + `
if redis.call('GET', KEYS[1]) ~= ARGV[1] then return redis.error_reply('REVOKED claim') end
local copies = redis.call('SRANDMEMBER', KEYS[2], ARGV[2])
if #copies > 0 then
  within(ARGV[3], redis.call, 'UNLINK', unpack(copies))
  redis.call('SREM', KEYS[2], unpack(copies))
end
return #copies`),
		surplus: redis.NewScript(inDatabase + `
return within(ARGV[1], redis.call, 'DBSIZE') - redis.call('SCARD', KEYS[1])`),
		grouped:  picking(`redis.call('TYPE', key).ok == 'stream' and #redis.call('XINFO', 'GROUPS', key) > 0`),
		living:   picking(`(function(life) return ARGV[1] == '1' and (life == -1 or life > 1000) or ARGV[1] == '0' and life == -2 end)(redis.call('PTTL', key))`),
		existing: picking(`redis.call('EXISTS', key) == 1`),
	}
}
