package proxy

import (
	"slices"
	"strconv"

	"ringside/resp"
)

// selection is what a transaction knows of databases. A SELECT inside MULTI is answered by the proxy, like any local
// command. Where commands of several databases are queued, the proxy puts SELECTs of its own between them, and a last
// one that leaves the connection in the database that it is for.
type selection struct {
	began    int         // client.db at MULTI, which it has again if the transaction does not run
	selects  bool        // the client has queued a SELECT
	across   databaseSet // all databases of the commands for the server
	onServer int         // the database that the server has selected after those commands
	hidden   []int       // the places of the proxy's own SELECTs among them
}

// queueSelect queues a SELECT that has set client.db for the commands behind it.
func (m *transactor) queueSelect(cl *client, c *command, cmd resp.Command) bool {
	cl.session.tx.selects = true
	return m.queue(cl, c, cmd)
}

// execUnit returns the unit on whose server the transaction runs; false: it needs no server.
func (s *session) execUnit() (unit, bool) {
	if !s.tx.placed && s.watch != nil {
		return s.watch.place.unit, true
	}
	return s.tx.unit, s.tx.placed
}

// widen makes the transaction's unit one that has the keys of another command too, which are in to.
func (m *transactor) widen(cl *client, to unit, c *command, args [][]byte) error {
	w := m.worker
	tx := cl.session.tx
	base, ok := cl.session.execUnit()
	if !ok {
		base = to
	}
	named, err := w.wholes.named(int(to.db), c, args)
	if err != nil {
		return err
	}
	tx.across |= named.with(int(base.db))
	if !tx.placed {
		tx.onServer = int(base.db)
	}
	if tx.across != databaseSet(0).with(int(base.db)) {
		tx.unit, tx.placed = unit{db: base.db, whole: true}, true
		return w.wholes.sideBySide(tx.across)
	}
	tx.placed = true
	if base != to && m.maySplit(cl) {
		tx.unit = allOfZero
		return nil
	}
	tx.unit, err = w.commonUnit(base, to)
	return err
}

// selectOnServer has the server run the next commands of the transaction in a database.
func (tx *transaction) selectOnServer(db int) {
	if !tx.placed || db == tx.onServer {
		return
	}
	tx.onServer, tx.hidden = db, append(tx.hidden, tx.sent)
	tx.add(resp.Command{Args: [][]byte{[]byte("SELECT"), strconv.AppendInt(nil, int64(db), 10)}})
}

// visibleReplies returns the server's replies to the client's commands; false if frame is not the reply to EXEC.
func (tx *transaction) visibleReplies(frame []byte) ([][]byte, bool) {
	elements, ok := resp.ElementsOf(frame)
	if !ok || elements.Len() != tx.sent {
		return nil, false
	}
	replies := make([][]byte, 0, tx.sent)
	for i := range tx.sent {
		element, _ := elements.Next()
		if _, hidden := slices.BinarySearch(tx.hidden, i); !hidden {
			replies = append(replies, element)
		}
	}
	return replies, true
}

// The server of a whole database 0 also has ringside's own keys there. Outside a transaction, sweeps leave them out.
// Inside one, a script does, since the command must run at one instant with the others.
const plainOnly = `
local function plain(names)
  local kept = {}
  for _, name in ipairs(names) do
    if name:sub(1, 3) ~= 'rs:' then kept[#kept + 1] = name end
  end
  return kept
end
`

var scriptsWithoutReserved = map[string]string{
	"keys":   `return plain(redis.call('KEYS', ARGV[1]))`,
	"dbsize": `return #plain(redis.call('KEYS', '*'))`,
	"scan": `local page = redis.pcall('SCAN', unpack(ARGV))
		if page.err then return page end
		return {page[1], plain(page[2])}`,
	"randomkey": `local all = plain(redis.call('KEYS', '*'))
		return #all > 0 and all[1 + redis.call('TIME')[2] % #all]`,
	"flushdb": `local mode = (ARGV[1] or 'SYNC'):upper()
		if #ARGV > 1 or mode ~= 'SYNC' and mode ~= 'ASYNC' then return redis.error_reply('ERR syntax error') end
		for _, name in ipairs(plain(redis.call('KEYS', '*'))) do redis.call('UNLINK', name) end
		return redis.status_reply('OK')`,
}

// withoutReserved returns the command that does in a whole database 0 what a command about all keys does.
func withoutReserved(c *command, args [][]byte) [][]byte {
	script := plainOnly + scriptsWithoutReserved[c.info.Name]
	return append([][]byte{[]byte("EVAL"), []byte(script), []byte("0")}, args[1:]...)
}
