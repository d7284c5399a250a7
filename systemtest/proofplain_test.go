package systemtest

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"ringside/internal/rig"
	"ringside/resp"
	"ringside/systemtest/history"
)

// The load of a proof on plain keys. No shard notes their writes, and a write that got an error may take effect at any
// later time. So each write appends its mark to a log in the key itself, which gives the checker the order of writes.

const (
	plainRegisters = 600
	plainClients   = 12
	plainBatch     = 12 // commands in one write
	plainThink     = 180 * time.Millisecond
	// plainFewer is by which factor a run may check fewer operations of plain keys than of rows.
	plainFewer = 20
	// markWidth is the length of each mark, so that a string can be cut into them.
	markWidth = 10
	// markUnset begins the mark of a write that deletes the undeclared key.
	markUnset = "d"
)

// Both scripts declare the log and not the value beside it, and return the last mark and the value as they found them.
const (
	readPair = `
local value = KEYS[1] .. ':value'
local found = {redis.call('LINDEX', KEYS[1], -1) or '', redis.call('GET', value) or ''}
`
	readScript  = readPair + `return found`
	writeScript = readPair + `
redis.call('RPUSH', KEYS[1], ARGV[1])
if ARGV[2] == '' then redis.call('DEL', value) else redis.call('SET', value, ARGV[2]) end
return found`
)

// A near register's script declares both keys: nobody waits for a key that is not declared.
const declaredScript = `
local found = {redis.call('LINDEX', KEYS[1], -1) or '', redis.call('GET', KEYS[2]) or ''}
redis.call('RPUSH', KEYS[1], ARGV[1])
if ARGV[2] == '' then redis.call('DEL', KEYS[2]) else redis.call('SET', KEYS[2], ARGV[2]) end
return found`

// plainRegister is a log of marks whose last one gives its value. Without a tag it is one string that APPEND extends.
// With a tag it is a list, and a second key that holds the value, which writeScript changes without declaring it.
type plainRegister struct {
	row
	tagged bool
	near   bool // its keys have the near prefix
}

// valueOfMark is what a register holds after the write with that mark.
func valueOfMark(mark string) string {
	if strings.HasPrefix(mark, markUnset) {
		return history.Absent
	}
	return mark
}

// plainRequest is one command on a register.
type plainRequest struct {
	register *plainRegister
	command  []string
	mark     string     // empty: it is a read
	queued   [][]string // of EXEC: MULTI and the commands after it
}

// reads lists the ways to read the register.
func (r *plainRegister) reads() []plainRequest {
	last := r.request("", "GETRANGE", r.key, fmt.Sprint(-markWidth), "-1")
	switch {
	case r.tagged:
		return []plainRequest{
			r.request("", "LINDEX", r.key, "-1"), r.get(), r.request("", "EVAL", readScript, "1", r.key),
		}
	case r.near:
		return []plainRequest{last, r.get()}
	}
	return []plainRequest{last}
}

func (r *plainRegister) request(mark string, command ...string) plainRequest {
	return plainRequest{register: r, command: command, mark: mark}
}

// get reads the register by GET, which alone the near cache serves.
func (r *plainRegister) get() plainRequest {
	if r.tagged {
		return r.request("", "GET", r.key+":value")
	}
	return r.request("", "GET", r.key)
}

// write draws a write with that number.
func (r *plainRegister) write(number int64) plainRequest {
	kind := "w"
	if r.tagged && rand.IntN(5) == 0 {
		kind = markUnset
	}
	mark := fmt.Sprintf("%s%0*d", kind, markWidth-len(kind), number)
	value := r.key + ":value"
	switch {
	case !r.tagged:
		return r.request(mark, "APPEND", r.key, mark)
	case !r.near:
		return r.request(mark, "EVAL", writeScript, "1", r.key, mark, valueOfMark(mark))
	case rand.IntN(2) == 0:
		return r.request(mark, "EVAL", declaredScript, "2", r.key, value, mark, valueOfMark(mark))
	}
	change := []string{[]string{"SET", "MSET"}[rand.IntN(2)], value, mark}
	if kind == markUnset {
		change = []string{"DEL", value}
	}
	q := r.request(mark, "EXEC")
	q.queued = [][]string{{"MULTI"}, {"RPUSH", r.key, mark}, change}
	return q
}

// runPlain starts the clients of plain keys, on keys for which usable is true. end stops them.
func (p *proof) runPlain(usable func(key string) bool) {
	for n := 0; len(p.plain) < plainRegisters; n++ {
		key, tagged := fmt.Sprintf("plain:%d", n), n%2 == 0
		if tagged {
			key = "{" + key + "}"
		}
		near := p.near != nil && len(p.plain) >= firstNearRegister && len(p.plain) < firstNearRegister+nearRegisters
		if near {
			key = nearPrefix + key
		}
		if usable(key) {
			p.plain = append(p.plain, &plainRegister{row{key: key, texts: map[string]string{}}, tagged, near})
		}
	}
	for range plainClients {
		p.group.Go(p.plainClient)
	}
}

// awaitPlainWrites waits until the hot registers have been written.
func (p *proof) awaitPlainWrites() {
	p.t.Helper()
	enough := func() bool { return p.countedPlain.acknowledged.Load() > 100 }
	rig.Await(p.t, "plain keys are written", enough)
}

// plainClient reads and writes through any sidecar, and reads what was acknowledged through another one at once. Hot
// keys change while they are handed over; cold ones depend on the one copy that is made of them.
func (p *proof) plainClient() {
	z := rand.NewZipf(rand.New(rand.NewPCG(rand.Uint64(), rand.Uint64())), 1.1, 10, uint64(len(p.plain)-1))
	conns := make([]*wire, len(p.addrs))
	ask := func(at int, requests []plainRequest) (done []plainRequest) {
		var err error
		if conns[at] == nil {
			conns[at], err = open(p.addrs[at])
		}
		if err == nil {
			if done, err = p.askPlain(conns[at], at, requests); err != nil {
				conns[at].close()
			}
		}
		if err != nil {
			p.count("plain " + codeClosed)
			p.broken(err)
			conns[at] = nil
		}
		return done
	}
	anyRead := func(r *plainRegister) plainRequest {
		all := r.reads()
		return all[rand.IntN(len(all))]
	}
	for p.pause(plainThink) {
		var requests, readBack []plainRequest
		for range plainBatch {
			if r := p.plain[z.Uint64()]; rand.IntN(4) == 0 {
				requests = append(requests, r.write(p.writes.Add(1)))
			} else {
				requests = append(requests, anyRead(r))
			}
		}
		at := rand.IntN(len(p.addrs))
		for _, q := range ask(at, requests) {
			if q.mark != "" {
				readBack = append(readBack, anyRead(q.register))
			}
		}
		if len(readBack) > 0 {
			ask((at+1+rand.IntN(len(p.addrs)-1))%len(p.addrs), readBack)
		}
	}
	for _, w := range conns {
		if w != nil {
			w.close()
		}
	}
}

// askPlain sends requests to the sidecar with that index, notes what became of them, and returns those that got no
// error. After an error of its own the connection is useless.
func (p *proof) askPlain(w *wire, at int, requests []plainRequest) (done []plainRequest, err error) {
	var commands [][]string
	for _, q := range requests {
		commands = append(append(commands, q.queued...), q.command)
	}
	begin := p.elapsed()
	err = w.send(p.patience, commands...)
	for _, q := range requests {
		var v resp.Value
		for n := 0; err == nil && n <= len(q.queued); n++ {
			v, err = w.reply()
		}
		o := history.Op{Begin: begin, End: p.elapsed(), Write: q.mark != "", Mark: q.mark, By: int16(at + 1)}
		switch {
		case err == nil && !p.failed("plain", v):
			p.noteAnswered(q, o, v)
			done = append(done, q)
		case o.Write:
			p.mu.Lock()
			p.answers[o.Mark] = v.Text
			p.mu.Unlock()
			o.Outcome = history.Unknown
			p.countedPlain.unknown.Add(1)
			q.register.note(o)
		}
	}
	return done, err
}

// noteAnswered notes a request that was answered with v, which is no error.
func (p *proof) noteAnswered(q plainRequest, o history.Op, v resp.Value) {
	last := v.Text
	switch q.command[0] {
	case "GET":
		last = last[max(0, len(last)-markWidth):]
		if q.register.near {
			o.Lag = nearLease
		}
	case "EXEC":
		if len(v.Elems) != len(q.queued)-1 {
			p.fault("EXEC of %q was answered with %s, by %v", q.queued, show(v), o)
			return
		}
	case "EVAL":
		if len(v.Elems) != 2 || valueOfMark(v.Elems[0].Text) != v.Elems[1].Text {
			p.fault("%s is torn: its last mark and its value are %s, by %v", q.register.key, show(v), o)
			return
		}
		last = v.Elems[0].Text
	}
	o.Outcome = history.Acknowledged
	if o.Write {
		p.countedPlain.acknowledged.Add(1)
	} else {
		o.Value = valueOfMark(last)
		p.countedPlain.reads.Add(1)
	}
	q.register.note(o)
}
