package handover

// This file has the parts of scripts that carry a key's heat: what its server knows of its use, and evicts by. That is
// "IDLETIME seconds" or "FREQ counter", as RESTORE takes them, or empty where the server refuses OBJECT. Without it all
// copies would count as just used, and a full destination would evict its own hot keys for cold copies.

// evictionPolicy has lfu, which tells whether the server counts uses, and limited, whether it has a maxmemory.
const evictionPolicy = `
local memory
local function memoryHas(pattern)
  memory = memory or redis.pcall('INFO', 'memory')
  return type(memory) == 'string' and string.find(memory, pattern) ~= nil
end
local function lfu() return memoryHas('\nmaxmemory_policy:%a+%-lfu') end
local function limited() return memoryHas('\nmaxmemory:[1-9]') end
`

// readHeat has heatOf. It must be called before DUMP, GET or STRLEN, which count as a use of the key.
const readHeat = evictionPolicy + `
local measure
local function heatOf(key)
  if measure == nil then measure = lfu() and 'FREQ' or 'IDLETIME' end
  if not measure then return '' end
  local n = redis.pcall('OBJECT', measure, key)
  if type(n) == 'table' then measure = false end
  return type(n) == 'number' and measure .. ' ' .. n or ''
end
`

// writeHeat has withHeat, which gives the last arguments of a RESTORE. Between an LRU and an LFU server, each doubling
// of the idle time stands for one step of the counter: a key that was just used gets 10, and one that was idle for half
// a minute gets the 5 of a new key.
const writeHeat = evictionPolicy + `
local wanted
local function withHeat(heat)
  local measure, n = string.match(heat, '^(%a+) (%d+)$')
  if not measure then return end
  wanted = wanted or lfu() and 'FREQ' or 'IDLETIME'
  if measure == wanted then return measure, n end
  if wanted == 'FREQ' then return wanted, math.max(11 - select(2, math.frexp(n + 1)), 0) end
  return wanted, 2 ^ math.max(10 - n, 0) - 1
end
`
