package proxy

import (
	"crypto/rand"
	"hash/crc32"
	"strconv"
	"time"

	"ringside/cache"
	"ringside/internal/evloop"
	"ringside/internal/resultcache"
	"ringside/internal/tabletoken"
	"ringside/resp"
)

const (
	// resultWait is how long a statement waits for the cache servers before it goes to its shard.
	resultWait = 500 * time.Millisecond
	// tokenLife frees the tokens of tables that are no longer read. Its end is a miss for all results of the table.
	tokenLife = 24 * time.Hour
)

// The reasons of resultcache.Bypass.
const (
	unconfirmedToken = "a shard has not confirmed its view, or is changing it"
	unreachableToken = "a cache server does not answer, or refuses"
	poisonedToken    = "one of its tables is being written"
)

// resultLink implements resultcache.Link on the connections of a Reader.
type resultLink struct {
	worker *worker
	lookup *resultcache.Lookup
	done   func()
	timer  *evloop.Timer
	round  *resultRound // nil after one that has timed out, whose replies may still come

	resultPlaces
	value []byte // of the result's entry
	codec resultcache.Codec
}

// resultRound is the commands of one round trip. It implements task.
type resultRound struct {
	link    *resultLink // nil once it has timed out
	request *request
	owed    int
	reply   func(l *resultLink, u *upstream, part int, frame []byte)
	end     func(l *resultLink)
}

// NewResultLink returns the means to serve one lookup of cached results at a time, on the Reader's loop. done is the
// link's callback.
func (r *Reader) NewResultLink(lookup *resultcache.Lookup, done func()) resultcache.Link {
	r.use()
	return &resultLink{worker: r.worker, lookup: lookup, done: done}
}

// Find implements resultcache.Link.
func (l *resultLink) Find() {
	w, q := l.worker, l.lookup
	defer recovery{w}.passOn()
	if !w.delivering { // see Reader.Read
		w.turn()
	}
	q.Outcome, q.Reason, q.Ended = resultcache.Miss, "", nil
	l.value = l.value[:0]
	q.Stamps = append(q.Stamps[:0], make([]byte, len(q.Tokens)*resultcache.StampSize)...)
	if !l.locate(w, q) {
		l.bypass(unconfirmedToken)
	}
	if q.Outcome == resultcache.Bypass || l.findNear() || !l.connect() {
		l.finish()
		return
	}
	l.begin((*resultLink).takeEntries, (*resultLink).makeTokens)
	for i := range l.entries {
		if !l.entries[i].asked {
			l.askFrom(i)
		}
	}
}

// connect finds the connections on which to ask for the entries.
func (l *resultLink) connect() bool {
	w := l.worker
	for i := range l.entries {
		at, upstreams := &l.targetsOf(i)[0], w.routes.upstreams
		if at.By != w.routes.topology {
			upstreams = w.earlierUpstreams(at.By)
		}
		l.entries[i].up = upstreams[at.Copy.Server][0]
		if !l.usable(l.entries[i].up) {
			l.bypass(unreachableToken)
			return false
		}
	}
	return true
}

// usable reports whether a request can be sent, and is likely to be answered within resultWait.
func (l *resultLink) usable(u *upstream) bool {
	if u == nil || u.retired || u.room() != nil || u.doubted || u.behind != nil {
		return false
	}
	oldest := &u.calls
	if oldest.len() == 0 {
		oldest = &u.waiting
	}
	return oldest.len() == 0 || l.worker.now-max(oldest.front().sent, u.heard) < int64(resultWait)
}

// askFrom sends one MGET for an entry and the later ones of its server.
func (l *resultLink) askFrom(first int) {
	u, count := l.entries[first].up, 0
	for _, e := range l.entries[first:] {
		if e.up == u {
			count++
		}
	}
	command := resp.AppendBulk(resp.AppendArray(l.worker.scratch[:0], 1+count), "MGET")
	for i := first; i < len(l.entries); i++ {
		if e := &l.entries[i]; e.up == u {
			e.asked, command = true, resp.AppendBulk(command, l.name(i))
		}
	}
	l.worker.scratch = command
	l.round.owed++
	u.send(command, l.round.request, int32(first))
}

// takeEntries takes the reply to askFrom.
func (l *resultLink) takeEntries(u *upstream, first int, frame []byte) {
	elements, ok := resp.ElementsOf(frame)
	for i := first; i < len(l.entries); i++ {
		if l.entries[i].up != u {
			continue
		}
		var element []byte
		if ok {
			element, ok = elements.Next()
		}
		if !ok {
			l.bypass(unreachableToken)
			return
		}
		switch value, exists := resp.BulkOf(element); {
		case !exists:
		case i < len(l.lookup.Tokens):
			l.takeToken(u, i, value)
		default:
			l.value = append(l.value, value...)
		}
	}
}

// takeToken makes a token's entry a stamp, if the freshness rule still allows it.
func (l *resultLink) takeToken(u *upstream, token int, entry []byte) {
	if !l.trusted(u, token) {
		return
	}
	if !l.stamp(token, entry) {
		l.bypass(poisonedToken)
	}
	l.entries[token].has = true
}

func (l *resultLink) trusted(u *upstream, token int) bool {
	targets := l.targetsOf(token)
	for i := range targets {
		if !l.worker.trusted(u, &targets[i]) {
			l.bypass(unconfirmedToken)
			return false
		}
	}
	return true
}

// stamp reports whether an entry is a token's value, and then keeps that.
func (l *resultLink) stamp(token int, entry []byte) bool {
	ok := cache.Kind(entry) == cache.KindValue && len(cache.Body(entry)) == resultcache.StampSize
	if ok {
		copy(l.stampOf(token), cache.Body(entry))
	}
	return ok
}

func (l *resultLink) stampOf(token int) []byte {
	return l.lookup.Stamps[token*resultcache.StampSize:][:resultcache.StampSize]
}

// makeTokens follows the first round. An absent token cannot serve as a stamp, since it is absent again after the next
// write. So it gets a value that it has never had, unless another reader or a writer has been faster.
func (l *resultLink) makeTokens() {
	for i := 0; i < len(l.lookup.Tokens) && l.lookup.Outcome != resultcache.Bypass; i++ {
		if why := l.admit(i); why != "" {
			l.bypass(why)
		}
	}
	for i := 0; i < len(l.lookup.Tokens) && l.lookup.Outcome != resultcache.Bypass; i++ {
		if l.entries[i].has {
			continue
		}
		if l.round.owed == 0 {
			l.begin((*resultLink).takeMade, (*resultLink).conclude)
		}
		_, _ = rand.Read(l.stampOf(i)) // never fails
		now, life := l.worker.loop.Now(), l.entries[i].life
		entry := cache.AppendValue(nil, now, now.Add(life), l.stampOf(i))
		l.ask(i, i, []byte("SET"), l.name(i), entry, []byte("NX"), []byte("GET"), []byte("PX"), millisecondsOf(life))
	}
	if l.round.owed == 0 {
		l.conclude()
	}
}

func (l *resultLink) isValue(token int) bool {
	return !tabletoken.HasCopies(&l.lookup.Tokens[token].Key)
}

// admit gives an absent token its life, or returns what keeps it from being made.
func (l *resultLink) admit(token int) (refusal string) {
	switch e := &l.entries[token]; {
	case e.has:
	case !l.usable(e.up):
		refusal = unreachableToken
	case l.isValue(token):
		refusal = l.lookup.Admit(e.up.name)
		e.life = l.lookup.ValueLife
	default:
		e.life = tokenLife
	}
	return refusal
}

func (l *resultLink) decode(entry []byte) (resultcache.Result, bool) {
	return l.codec.Decode(l.lookup, l.resultName(), entry)
}

func (l *resultLink) takeMade(u *upstream, token int, frame []byte) {
	if entry, exists := resp.BulkOf(frame); exists {
		l.takeToken(u, token, entry)
	} else if resp.IsNull(frame) {
		l.trusted(u, token)
	} else {
		l.bypass(unreachableToken)
	}
}

// conclude compares the result's stamps with the tokens.
func (l *resultLink) conclude() {
	q := l.lookup
	if q.Outcome != resultcache.Bypass {
		if result, ok := l.decode(l.value); ok {
			q.Outcome, q.Result = resultcache.Hit, result
			l.keepNear(l.value, result.Expires)
		} else {
			q.Ended = q.FirstEnded(l.value)
		}
	}
	l.finish()
}

// Claim implements resultcache.Link. It asks for the result again, which the lease's last holder may just have stored.
func (l *resultLink) Claim() {
	l.askLease([]byte("SET"), l.leaseName(), []byte("1"), []byte("NX"), []byte("GET"), []byte("PX"),
		millisecondsOf(resultcache.LeaseLife))
}

// Poll implements resultcache.Link.
func (l *resultLink) Poll() { l.askLease([]byte("GET"), l.leaseName()) }

// The commands of askLease, as call.part.
const (
	leaseClaimed = iota
	leasePolled
	leaseResult
)

func (l *resultLink) askLease(command ...[]byte) {
	defer recovery{l.worker}.passOn()
	result, part := len(l.entries)-1, leasePolled
	if string(command[0]) == "SET" {
		part = leaseClaimed
	}
	if l.lookup.Outcome, l.value = resultcache.Miss, l.value[:0]; !l.usable(l.entries[result].up) {
		l.finish()
		return
	}
	l.begin((*resultLink).takeLease, (*resultLink).concludeLease)
	l.ask(result, part, command...)
	l.ask(result, leaseResult, []byte("GET"), l.name(result))
}

func (l *resultLink) takeLease(_ *upstream, part int, frame []byte) {
	switch value, exists := resp.BulkOf(frame); {
	case part == leaseResult:
		l.value = append(l.value, value...)
	case exists:
		l.lookup.Outcome = resultcache.Leased
	case part == leaseClaimed && resp.IsNull(frame):
		l.lookup.Outcome = resultcache.Claimed
	}
}

func (l *resultLink) concludeLease() {
	if _, found := l.decode(l.value); found && l.lookup.Outcome == resultcache.Claimed {
		l.Release()
	}
	l.conclude()
}

// leaseName has the stamps, so that a reader does not wait for an execution that has begun before the last write.
func (l *resultLink) leaseName() []byte {
	name := append(append([]byte(nil), l.resultName()...), ':')
	return strconv.AppendUint(name, uint64(crc32.ChecksumIEEE(l.lookup.Stamps)), 36)
}

// Renew implements resultcache.Link.
func (l *resultLink) Renew() {
	l.tell([]byte("PEXPIRE"), l.leaseName(), millisecondsOf(resultcache.LeaseLife))
}

// Release implements resultcache.Link.
func (l *resultLink) Release() { l.tell([]byte("DEL"), l.leaseName()) }

// Store implements resultcache.Link.
func (l *resultLink) Store(r resultcache.Result) {
	// The answer may be of a new incarnation, although the tokens are older. See package cleanrestart.
	for i := range l.targets {
		if l.targets[i].Withheld() {
			return
		}
	}
	l.value = l.codec.Append(l.value[:0], l.lookup, l.resultName(), r)
	life := max(r.Expires.Sub(l.worker.loop.Now()), time.Millisecond)
	l.tell([]byte("SET"), l.resultName(), l.value, []byte("PX"), millisecondsOf(life))
	l.keepNear(l.value, r.Expires)
}

// tell sends the result's server a command whose failure costs only a miss.
func (l *resultLink) tell(command ...[]byte) {
	defer recovery{l.worker}.passOn()
	if u := l.entries[len(l.entries)-1].up; l.usable(u) {
		u.sendCommand(errand(&resultRound{}), 0, command...)
	}
}

func millisecondsOf(d time.Duration) []byte { return strconv.AppendInt(nil, d.Milliseconds(), 10) }

// begin starts a round. reply takes each reply, and end follows the last.
func (l *resultLink) begin(reply func(*resultLink, *upstream, int, []byte), end func(*resultLink)) {
	if l.round == nil {
		l.round = &resultRound{link: l}
		l.round.request = errand(l.round)
	}
	l.round.reply, l.round.end = reply, end
	if l.timer == nil {
		l.timer = l.worker.loop.AfterFunc(resultWait, l.timeOut)
	} else {
		l.timer.Reset(resultWait)
	}
}

// ask sends a command of the round to the server of an entry.
func (l *resultLink) ask(entry, part int, command ...[]byte) {
	l.round.owed++
	l.entries[entry].up.sendCommand(l.round.request, int32(part), command...)
}

func (l *resultLink) timeOut() {
	l.round.link, l.round = nil, nil
	l.bypass(unreachableToken)
	l.finish()
}

func (l *resultLink) bypass(reason string) {
	if q := l.lookup; q.Outcome != resultcache.Bypass {
		q.Outcome, q.Reason = resultcache.Bypass, reason
	}
}

func (l *resultLink) finish() {
	w, nested := l.worker, l.worker.delivering
	w.delivering = true
	l.done()
	w.delivering = nested
}

func (r *resultRound) replied(_ *worker, u *upstream, part int32, frame []byte) {
	if r.link != nil {
		r.reply(r.link, u, int(part), frame)
		r.answered()
	}
}

func (r *resultRound) refused(*worker, int32, error) {
	if r.link != nil {
		r.link.bypass(unreachableToken)
		r.answered()
	}
}

func (r *resultRound) answered() {
	if r.owed--; r.owed == 0 {
		r.link.timer.Stop()
		r.end(r.link)
	}
}
