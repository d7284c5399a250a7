package proxy

import (
	"bytes"
	"cmp"
	"fmt"
	"net"
	"slices"
	"strconv"
	"time"

	"ringside/resp"
)

// slowlog is one worker's record of the requests that took long from being read to having a reply, the latest slowlogLength of them. A
// request's arguments are gone by then, and keeping those of every request for the few slow ones would cost too much: what is
// kept is the command, and the key when it is a row's or the log shows keys. Commands that block are left out.
type slowlog struct {
	worker  *worker
	lines   slowLines
	entries []slowEntry // a ring buffer once it is full
	next    int
}

type slowEntry struct {
	id      int64
	at      time.Time
	took    time.Duration
	command *resp.CommandInfo
	key     []byte // its room is used again by the entry that takes this one's place
	addr    net.Addr
	name    string

	statement string // in place of command: the shape of a SQL statement, whose first shard key is key
}

// words are what is known of the request's arguments.
func (e *slowEntry) words() []string {
	words := []string{"SQL", e.statement}
	if e.command != nil {
		words = []string{spoken(e.command.Name)}
	}
	if len(e.key) > 0 {
		words = append(words, string(e.key))
	}
	return words
}

// slowlogLength is how many entries each loop keeps.
const slowlogLength = 128

// note records an answered request.
func (l *slowlog) note(r *request, took time.Duration) {
	w := l.worker
	info := w.server.commands.infoAt(int(r.metric))
	if info == nil || info.Flags&(resp.FlagBlocking|resp.FlagSkipSlowlog) != 0 || info.Name == "wait" {
		return
	}
	// Nothing is put into words yet, or allocated: when the machine is overloaded, every request is slow.
	e := l.place()
	key := append(e.key[:0], r.reply...)
	if r.namesRow() {
		key = append(key[:0], r.key...)
	}
	*e = slowEntry{
		id: w.server.lastSlow.Add(1) - 1, at: w.server.started.Add(time.Duration(w.now)), took: took, command: info, key: key,
		addr: r.client.conn.RemoteAddr(), name: r.client.name,
	}
	w.server.slowRequests.Add(1)
	l.writeLine(r, *e)
}

// namesRow reports whether the request is about the one row in r.key.
func (r *request) namesRow() bool { return r.details != nil && len(r.key) > 0 }

// maxSlowKey is how much of a plain key is kept, as in Redis.
const maxSlowKey = 128

// keepKey keeps the first key of a command with its request, in the buffer that the reply does not need yet. r may be
// nil, or answered already.
func (l *slowlog) keepKey(r *request, c *command, args [][]byte) {
	w := l.worker
	if w.positions, _ = c.info.Keys(args, w.positions[:0]); r != nil && !r.done && len(w.positions) > 0 {
		key := args[w.positions[0]]
		r.reply = append(r.reply[:0], key[:min(len(key), maxSlowKey)]...)
	}
}

// place returns where the next entry goes. What is there is the oldest one, or nothing.
func (l *slowlog) place() *slowEntry {
	if len(l.entries) < slowlogLength {
		l.entries = append(l.entries, slowEntry{})
		return &l.entries[len(l.entries)-1]
	}
	e := &l.entries[l.next]
	l.next = (l.next + 1) % slowlogLength
	return e
}

// snapshot returns the entries for use off the loop.
func (l *slowlog) snapshot() []slowEntry {
	entries := slices.Clone(l.entries)
	for i := range entries {
		entries[i].key = bytes.Clone(entries[i].key)
	}
	return entries
}

// slowEntries returns what all loops have recorded, the latest first. Not to be called on a loop.
func (s *Server) slowEntries() []slowEntry {
	byWorker := collect(s, func(w *worker) []slowEntry { return w.slowlog.snapshot() })
	all := slices.Concat(byWorker...)
	slices.SortFunc(all, func(a, b slowEntry) int { return cmp.Compare(b.id, a.id) })
	return all
}

// answerFrom answers from what all loops have recorded.
func (l *slowlog) answerFrom(cl *client, c *command, reply func(entries []slowEntry) []byte) bool {
	w := l.worker
	r := w.newRequest(cl, c.index, kindAway)
	w.away(r, func() func() {
		out := reply(w.server.slowEntries())
		return func() {
			w.turn()
			w.finish(r, out)
		}
	})
	return true
}

// get is SLOWLOG GET [count]: 10, or all with -1.
func (l *slowlog) get(cl *client, c *command, cmd resp.Command) bool {
	w := l.worker
	count := int64(10)
	if len(cmd.Args) > 2 {
		var err error
		if count, err = strconv.ParseInt(string(cmd.Args[2]), 10, 64); len(cmd.Args) > 3 || err != nil || count < -1 {
			cl.refuse(w, resp.Refusal("ERR count should be greater than or equal to -1"))
			return true
		}
	}
	return l.answerFrom(cl, c, func(entries []slowEntry) []byte {
		if count >= 0 {
			entries = entries[:min(int(min(count, slowlogLength<<16)), len(entries))]
		}
		out := resp.AppendArray(nil, len(entries))
		for _, e := range entries {
			out = resp.AppendArray(out, 6)
			out = resp.AppendInt(out, e.id)
			out = resp.AppendInt(out, e.at.Unix())
			out = resp.AppendInt(out, e.took.Microseconds())
			words := e.words()
			out = resp.AppendArray(out, len(words))
			for _, word := range words {
				out = resp.AppendBulk(out, word)
			}
			addr := w.server.addressOfClient(e.addr)
			if e.command == nil {
				addr = addressOf(e.addr)
			}
			out = resp.AppendBulk(resp.AppendBulk(out, addr), e.name)
		}
		return out
	})
}

func (l *slowlog) length(cl *client, c *command, _ resp.Command) bool {
	return l.answerFrom(cl, c, func(entries []slowEntry) []byte { return resp.AppendInt(nil, int64(len(entries))) })
}

func (l *slowlog) reset(cl *client, c *command, _ resp.Command) bool {
	l.worker.onAllLoops(cl, c, func(w *worker) { w.slowlog.entries, w.slowlog.next = nil, 0 })
	return true
}

// The events of LATENCY are the slow requests too: all are of the event "command".
const latencyEvent = "command"

// sinceReset keeps the entries since LATENCY RESET.
func (s *Server) sinceReset(entries []slowEntry) []slowEntry {
	first := s.latencyReset.Load()
	return slices.DeleteFunc(entries, func(e slowEntry) bool { return e.id < first })
}

func (l *slowlog) latencyLatest(cl *client, c *command, _ resp.Command) bool {
	return l.answerFrom(cl, c, func(entries []slowEntry) []byte {
		entries = l.worker.server.sinceReset(entries)
		if len(entries) == 0 {
			return resp.AppendArray(nil, 0)
		}
		longest := slices.MaxFunc(entries, func(a, b slowEntry) int { return cmp.Compare(a.took, b.took) })
		out := resp.AppendArray(resp.AppendArray(nil, 1), 4)
		out = resp.AppendBulk(out, latencyEvent)
		out = resp.AppendInt(out, entries[0].at.Unix())
		out = resp.AppendInt(out, entries[0].took.Milliseconds())
		return resp.AppendInt(out, longest.took.Milliseconds())
	})
}

func (l *slowlog) latencyHistory(cl *client, c *command, cmd resp.Command) bool {
	asked := bytes.EqualFold(cmd.Args[2], []byte(latencyEvent))
	return l.answerFrom(cl, c, func(entries []slowEntry) []byte {
		entries = l.worker.server.sinceReset(entries)
		if !asked {
			entries = nil
		}
		slices.Reverse(entries)
		out := resp.AppendArray(nil, len(entries))
		for _, e := range entries {
			out = resp.AppendInt(resp.AppendInt(resp.AppendArray(out, 2), e.at.Unix()), e.took.Milliseconds())
		}
		return out
	})
}

// latencyReset is LATENCY RESET [event...]; its reply is how many events had something.
func (l *slowlog) latencyReset(cl *client, c *command, cmd resp.Command) bool {
	w := l.worker
	asked := len(cmd.Args) == 2
	for _, a := range cmd.Args[2:] {
		asked = asked || bytes.EqualFold(a, []byte(latencyEvent))
	}
	return l.answerFrom(cl, c, func(entries []slowEntry) []byte {
		if !asked || len(w.server.sinceReset(entries)) == 0 {
			return resp.AppendInt(nil, 0)
		}
		w.server.latencyReset.Store(w.server.lastSlow.Load())
		return resp.AppendInt(nil, 1)
	})
}

func (l *slowlog) latencyDoctor(cl *client, c *command, _ resp.Command) bool {
	w := l.worker
	proto := cl.proto
	return l.answerFrom(cl, c, func(entries []slowEntry) []byte {
		entries = w.server.sinceReset(entries)
		text := fmt.Sprintf("No request has taken %v or longer.\n", w.server.live().SlowFrom)
		if len(entries) > 0 {
			longest := slices.MaxFunc(entries, func(a, b slowEntry) int { return cmp.Compare(a.took, b.took) })
			text = fmt.Sprintf("Of the latest requests %d took %v or longer, the longest %v (%s). SLOWLOG GET -1 lists them; the times of all requests are at /metrics of the admin address.\n",
				len(entries), w.server.live().SlowFrom, longest.took, longest.words()[0])
		}
		return resp.AppendVerbatim(nil, proto, [3]byte{'t', 'x', 't'}, text)
	})
}
