package results

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"hash/crc32"
	"time"

	"ringside/internal/evloop"
	"ringside/internal/resultcache"
	"ringside/internal/sql/cacheable"
	"ringside/internal/sql/exec"
	sqlplan "ringside/internal/sql/plan"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
	"ringside/sidecar/pgwire/internal/task"
	"ringside/sidecar/topology"
)

// Client is the client whose statement is looked up. *txn.Client is one.
type Client interface {
	Task() *task.Task
	Role() string
	// SplitSettings returns those of its session, and Locals those of its transaction.
	SplitSettings() (builtIn string, custom []sqlplan.Setting)
	Locals() []sqlplan.Setting
	Dialect() *exec.Dialect
	// ResultObstacle returns why the client's state keeps it from the cache, or "".
	ResultObstacle() string
	// ReadsCommitted reports whether its next statement runs at READ COMMITTED, given whether that is its default.
	ReadsCommitted(byDefault bool) bool
	// HasSessionBefore reports whether its transaction has a session that was opened before that time.
	HasSessionBefore(time.Time) bool
	// MayAsk reports whether it has no session, which AskHome requires. AskHome returns the one value of a statement
	// under further settings, and what set_config returns for each: nil if a server would report a changed parameter.
	MayAsk() bool
	AskHome(*wire.Statement, []sqlplan.Setting) (value []byte, shown []string, err error)
}

// Request is a SELECT that ends its batch, and is fetched at once.
type Request struct {
	Statement *exec.Statement
	Binding   *wire.Binding // nil: it is a Query
	Describes bool          // a Describe of the portal comes before Execute
	Limit     uint32        // of Execute

	parses bool // only the statement's description is wanted
}

// Answer says what the cache has for a Request.
type Answer struct {
	// Result is set for a hit. Its messages follow BindComplete, and are valid until the task waits.
	Result resultcache.Result
	Hit    bool
	// Bypass is why there was no lookup. If it is empty and there is no hit, the caller must call End.
	Bypass string
	Pure   bool // see cacheable.Verdict
	// Narrowed names the keyed columns whose tokens the lookup has used, as in "public.a.x, public.b.y".
	Narrowed string
	// InvalidatedBy is the table whose write has caused a miss. It is empty if the cache had no result.
	InvalidatedBy string
}

// Read serves the statements of one worker, one at a time.
type Read struct {
	cache *Cache

	needs   needs
	lookup  resultcache.Lookup
	link    resultcache.Link
	waiter  *task.Task // for the link; nil: none
	pending bool       // the link has not called back
	scratch []byte

	// Of a miss, until End.
	shape        *cacheable.Select
	confirmation confirmation
	began        time.Time
	capture      wire.Capture
	renewal      *evloop.Timer // of its lease; nil: it has none
	cached       []byte        // the messages of a hit that is being verified
	text         []byte        // and its normalized statement
}

// NewRead returns the memory for one worker's lookups.
func (c *Cache) NewRead() *Read {
	r := &Read{cache: c}
	r.lookup.Admit = r.admitToken
	r.link = c.deps.NewLink(&r.lookup, func() {
		if r.pending = false; r.waiter != nil {
			r.waiter.Wake()
		}
	})
	return r
}

// Size returns the bytes that r keeps for its next use.
func (r *Read) Size() int {
	return max(cap(r.scratch), cap(r.capture.Messages), r.needs.size(), len(r.lookup.Result.Messages))
}

// call makes a request of the link, and waits for its end.
func (r *Read) call(t *task.Task, request func(resultcache.Link)) {
	r.pending = true
	request(r.link)
	for r.waiter = t; r.pending; {
		t.Suspend()
	}
	r.waiter = nil
}

// plan is what a lookup is made by.
type plan struct {
	by       *topology.Topology
	snapshot *snapshot
	profile  *profile
	verdict  *cacheable.Verdict
	homeOnly bool // its tables are on no other shard
}

// Explain returns the Bypass and Narrowed of a statement, without a lookup.
func (r *Read) Explain(c Client, q Request) (Answer, error) {
	if why := refusal(c, q); why != "" {
		return Answer{Bypass: why}, nil
	}
	p, a, err := r.judge(c, q)
	if err == nil && a.Bypass == "" {
		r.findNeeds(c, q, p, &a)
	}
	return a, err
}

func (r *Read) findNeeds(c Client, q Request, p plan, a *Answer) {
	if q.parses {
		r.needs.findDefinitions(p.snapshot, p.verdict.Version)
		return
	}
	a.Bypass = r.needs.find(p, q, c.Dialect().UTF8)
	if a.Bypass == "" {
		a.Narrowed = r.cache.narrowed.join(r.needs.narrowed)
	}
}

// refusal returns the reasons for a bypass that need no snapshot.
func refusal(c Client, q Request) string {
	st := q.Statement
	switch hint := st.Scanned.Hint; {
	case st.Plan.Select.Refusal() != "":
		return st.Plan.Select.Refusal()
	case hint.Shard != nil || hint.Key != nil:
		return "the client chooses the shard"
	case len(st.Scanned.Text) > cacheable.MaxText || q.Binding != nil && len(q.Binding.Arguments) > cacheable.MaxText:
		return cacheable.TooLong
	case !st.Plan.Select.ASCII && !c.Dialect().UTF8:
		return "it has names that are not ASCII, and the encoding is not UTF8"
	}
	for _, oid := range st.Types {
		if wire.IsUserType(oid) || oid == oidTimetz {
			return "a parameter is declared as timetz, or of a user's type"
		}
	}
	return c.ResultObstacle()
}

const oidTimetz = 1266

// judge returns the plan, unless the answer has a Bypass. Only a verdict tells the scope, so it tries the last one
// first.
func (r *Read) judge(c Client, q Request) (p plan, a Answer, err error) {
	shape := q.Statement.Plan.Select
	for range scopes {
		t := r.cache.deps.Topology.Current()
		tried := homeShard
		if shape.BeyondHome {
			tried = allShards
		}
		p, a, err = r.judgeIn(r.cache.snapshots[tried], t, c, q)
		if p.verdict == nil {
			shape.BeyondHome = false // the home shard may do by now
		}
		if err != nil || a.Bypass != "" {
			return p, a, err
		}
		p.homeOnly = p.snapshot.onlyHome(t, p.verdict)
		shape.BeyondHome = !p.homeOnly && len(t.Shards) > 1
		if shape.BeyondHome == (tried == allShards) {
			return p, a, nil
		}
	}
	return p, Answer{Bypass: beingRead}, nil
}

func (r *Read) judgeIn(snapshots *snapshots, t *topology.Topology, c Client, q Request) (p plan, a Answer, err error) {
	cache := r.cache
	st := q.Statement
	p.by = t
	if p.snapshot, a.Bypass = snapshots.get(t, c.Task()); a.Bypass != "" {
		return p, a, nil
	}
	locals := c.Locals()
	if len(locals) > 0 && p.snapshot.schema.HasOwnSetConfig() {
		return p, Answer{Bypass: "its transaction has settings, and the database has a set_config of its own"}, nil
	}
	if p.profile, a.Bypass, err = cache.profileOf(c, p.snapshot, locals); p.profile == nil {
		return p, a, err
	}
	p.verdict = st.Plan.Select.Judge(p.snapshot.schema, &p.profile.session)
	a.Pure = p.verdict.Pure
	a.Bypass = p.verdict.Refusal
	if a.Bypass == "" {
		a.Bypass = cache.obstacle(c, q, p)
	}
	return p, a, nil
}

// obstacle returns why this execution must go to the primary although its shape may be cacheable, or "".
func (c *Cache) obstacle(client Client, q Request, p plan) string {
	var params [][]byte
	if q.Binding != nil {
		params = q.Binding.Params.Values
	}
	switch snapshots := c.snapshots[p.snapshot.scope]; {
	case !client.ReadsCommitted(p.profile.readCommitted):
		return "its isolation level is above READ COMMITTED"
	case cacheable.ReadsClock(&q.Statement.Scanned, params):
		return cacheable.UsesClock
	case client.HasSessionBefore(snapshots.sessionsFrom):
		return "its session may have outdated defaults"
	case snapshots.anyDegraded():
		return "the WAL reader of a shard is absent or late"
	}
	return ""
}

// Find looks a statement up. After a miss it has begun to capture out. The error is the statement's.
func (r *Read) Find(c Client, q Request, out *wire.Output) (Answer, error) {
	if why := refusal(c, q); why != "" {
		return Answer{Bypass: why}, nil
	}
	deps := &r.cache.deps
	shape := q.Statement.Plan.Select
	r.scratch = q.append(append(r.scratch[:0], make([]byte, keyHead)...))
	if !shape.History.Wants(deps.Runner.Now(), func() uint32 { return crc32.ChecksumIEEE(r.scratch) }) {
		_, judged, err := r.judge(c, q) // so that the later reads of its transaction can still hit
		return Answer{Bypass: whyBackedOff(&shape.History), Pure: judged.Pure}, err
	}
	p, a, err := r.fetch(c, q)
	if err != nil || a.Bypass != "" {
		return a, err
	}
	if r.lookup.Outcome == resultcache.Miss && shape.History.Slow() && c.MayAsk() {
		r.share(c.Task(), p.profile.patience)
	}
	r.cached = nil
	switch outcome := r.lookup.Outcome; outcome {
	case resultcache.Bypass:
		r.needs.count(0, shape.History.Repeats())
		a.Bypass = r.lookup.Reason
		return a, nil
	case resultcache.Hit, resultcache.NearHit:
		shape.History.Hit()
		r.needs.count(cacheable.Worth(r.lookup.Result.Took), true)
		if outcome == resultcache.NearHit || !r.cache.verifier.wants(r.lookup.Result.Took) {
			if deps.Counts.ResultHits++; outcome == resultcache.NearHit {
				deps.Counts.ResultNearHits++
			}
			a.Hit = true
			a.Result = r.lookup.Result
			return a, nil
		}
		r.cached, r.text = bytes.Clone(r.lookup.Result.Messages), q.Statement.Scanned.AppendNormalized(nil)
	case resultcache.Claimed:
		r.renewal = deps.Runner.AfterFunc(resultcache.LeaseLife/3, r.renew)
		fallthrough
	default:
		a.InvalidatedBy = r.countMiss(shape)
	}
	deps.Counts.ResultMisses++
	r.shape, r.began, r.capture.Limit = shape, deps.Runner.Now(), resultcache.MaxSize
	r.confirmation = confirmation{snapshot: p.snapshot, session: &p.profile.session}
	out.Capture(&r.capture)
	return a, nil
}

// Discount takes a wait out of the time of a miss, which stands for the work that each hit saves.
func (r *Read) Discount(waited time.Duration) { r.began = r.began.Add(waited) }

// Missed reports whether the statement of a miss is under way.
func (r *Read) Missed() bool { return r.shape != nil }

// Confirm follows the statement of a miss in each session that has run it, and waits for nothing. End stores the answer
// only if all of them have replied that its definitions are unchanged.
func (r *Read) Confirm(be *backend.Backend) { r.confirmation.ask(be, r.shape) }

// fetchTries bounds the lookups of one statement while the catalogs keep changing.
const fetchTries = 3

// fetch gets the tokens and the result, under a snapshot that the token of the catalogs confirms.
func (r *Read) fetch(c Client, q Request) (p plan, a Answer, err error) {
	for range fetchTries {
		if p, a, err = r.judge(c, q); err != nil || a.Bypass != "" {
			return p, a, err
		}
		if p.by != r.cache.deps.Topology.Current() { // it has changed during a wait
			continue
		}
		r.findNeeds(c, q, p, &a)
		if a.Bypass != "" {
			// Only a lookup could show that its values repeat, and it gets none before its table has other tokens.
			r.needs.count(0, !q.Statement.Plan.Select.History.NeverRepeats())
			return p, a, nil
		}
		confirmed := r.lookUp(c, p)
		if r.lookup.Outcome == resultcache.Bypass {
			q.Statement.Plan.Select.History.Miss()
			return p, a, nil
		}
		if confirmed {
			return p, a, nil
		}
	}
	return p, Answer{Bypass: beingRead}, nil
}

// lookUp asks for r.needs and the entry of r.scratch. It reports whether the token of the catalogs confirms p.
func (r *Read) lookUp(c Client, p plan) (confirmed bool) {
	l := &r.lookup
	r.aim(p)
	r.call(c.Task(), resultcache.Link.Find)
	if l.Outcome == resultcache.Bypass {
		return false
	}
	if !p.snapshot.copies.confirm(catalogCopyOf(l)) {
		r.cache.snapshots[p.snapshot.scope].outdate(p.snapshot, l.Vnode)
		return false
	}
	return true
}

// aim fills in the lookup's question. A result lives with its first value, so that a hit asks one server.
func (r *Read) aim(p plan) {
	l := &r.lookup
	results := p.by.Results()
	l.Tokens = r.needs.tokens
	l.Seal = p.snapshot.seal
	l.HomeOnly = p.homeOnly
	l.Since = results.Since
	l.Flush = results.Flush
	if p.homeOnly {
		l.Flush = results.HomeFlush()
	}
	l.Key = r.key(p, l.Flush)
	l.Vnode = binary.BigEndian.Uint16(l.Key[:])
	if values := r.needs.values; len(values) > 0 {
		l.Vnode = values[0].Key.CacheVnode
	}
}

// keyHead is the room before a request, for the version of its needs, the profile's digest and the flush.
const keyHead = 8 + sha256.Size + 8

// key returns that of the request in r.scratch.
func (r *Read) key(p plan, flush uint64) [sha256.Size]byte {
	head := binary.BigEndian.AppendUint64(r.scratch[:0], uint64(r.needs.version))
	head = append(head, p.profile.digest[:]...)
	binary.BigEndian.PutUint64(r.scratch[len(head):], flush)
	if p.snapshot.byStamps {
		return sha256.Sum256(r.scratch[8:])
	}
	return sha256.Sum256(r.scratch)
}

// append appends all that the answer depends on, besides the client and the database. It leaves out comments.
func (q Request) append(dst []byte) []byte {
	st := q.Statement
	if st.Named && !q.parses {
		// The key has the settings under which a server has read the literals. The signature keeps a client from the
		// columns that a migration has given the statement since, which a server would refuse it.
		dst = binary.BigEndian.AppendUint64(append(append(dst, 'N'), st.ResultKey[:]...), uint64(st.Signature))
	} else {
		dst = wire.AppendValue(wire.AppendTypes(append(dst, 'U'), st.Types), st.Scanned.Shape)
		dst = st.AppendLiterals(dst)
	}
	if !st.Named && st.Signature != 0 { // likewise, if the statement was described in a round trip of its own
		dst = binary.BigEndian.AppendUint64(append(dst, 'S'), uint64(st.Signature))
	}
	switch {
	case q.parses:
		return append(dst, wire.Parse)
	case q.Binding == nil:
		return append(dst, wire.Query)
	case q.Describes:
		dst = append(dst, wire.Describe)
	default:
		dst = append(dst, wire.Execute)
	}
	return append(binary.BigEndian.AppendUint32(dst, q.Limit), q.Binding.Arguments...)
}

// share takes the lease on a result, or waits for the reader that has it. A client that has a session must not wait:
// its locks could keep that reader's statement behind a migration.
func (r *Read) share(t *task.Task, patience time.Duration) {
	const shortestPause, longestPause = 2 * time.Millisecond, 100 * time.Millisecond
	runner := r.cache.deps.Runner
	began := runner.Now()
	for r.call(t, resultcache.Link.Claim); r.lookup.Outcome == resultcache.Leased; r.call(t, resultcache.Link.Poll) {
		waited := runner.Now().Sub(began)
		if waited >= patience || t.Sleep(min(max(waited/4, shortestPause), longestPause)) != nil {
			return
		}
	}
}

func (r *Read) renew() {
	r.link.Renew()
	r.renewal.Reset(resultcache.LeaseLife / 3)
}

// End follows the batch of a miss. If that has succeeded, it stores the answer, or returns why it does not.
func (r *Read) End(out *wire.Output, succeeded bool) (bypass string) {
	if r.shape == nil {
		return ""
	}
	if out.EndCapture(); succeeded {
		bypass = r.store()
	}
	if r.renewal != nil {
		r.renewal.Stop()
		r.link.Release()
	}
	r.shape = nil
	r.renewal = nil
	r.cached = nil
	r.text = nil
	r.confirmation = confirmation{}
	return bypass
}

func (r *Read) store() (bypass string) {
	cache := r.cache
	result := resultcache.Result{Took: cache.deps.Runner.Now().Sub(r.began)}
	var whole bool
	result.Messages, result.Rows, whole = answerIn(r.capture.Messages)
	switch {
	case !whole || r.capture.Spoiled:
		bypass = "its answer exceeds 64 KiB, or has a notice"
	case !r.confirmation.holds():
		bypass = "a definition that it uses has changed since the system catalogs were read"
		judgedBy := r.confirmation.snapshot
		cache.snapshots[judgedBy.scope].refute(judgedBy)
	default:
		if r.cached != nil {
			cache.verifier.compare(r.cached, result.Messages, &r.lookup, r.text)
		}
		bypass = r.takeRoom(&result)
	}
	if r.shape.History.Ran(result.Took, bypass == ""); bypass == "" {
		r.link.Store(result)
		cache.deps.Counts.ResultBytes += uint64(len(result.Messages))
	}
	return bypass
}

// takeRoom sets a result's expiry, or returns why the lookup's server is not to be given it.
func (r *Read) takeRoom(result *resultcache.Result) (bypass string) {
	now := r.cache.deps.Runner.Now()
	size := len(result.Messages) + len(r.lookup.Stamps) + entryOverhead
	life, bypass := r.cache.deps.Budget.Take(now, size, r.cache.server(r.lookup.Server))
	result.Expires = now.Add(life)
	return bypass
}

// entryOverhead is about what a cache server needs for an entry besides its stamps and messages.
const entryOverhead = 230

// answerIn returns the part of a batch's output that follows BindComplete, and its rows. It reports false unless that
// is a SELECT's whole answer.
func answerIn(output []byte) (messages []byte, rows int, whole bool) {
	messages = output
	for rest := output; len(rest) >= wire.HeaderSize && wire.Size(rest) <= len(rest); {
		kind := rest[0]
		switch rest = rest[wire.Size(rest):]; kind {
		case wire.ParseComplete, wire.BindComplete:
			messages = rest
		case wire.RowDescription:
		case wire.DataRow:
			rows++
		case wire.CommandComplete, wire.PortalSuspended:
			return messages, rows, len(rest) == 0
		default:
			return nil, 0, false
		}
	}
	return nil, 0, false
}
