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
)

// Client is the client whose statement is looked up. *txn.Client implements it.
type Client interface {
	// Task returns the task that runs the client's statements, which a lookup suspends while it waits.
	Task() *task.Task
	// Role returns the role that the client has logged in as.
	Role() string
	// SplitSettings returns the settings of the client's session: one text for the built-in ones, and a list of the
	// custom ones.
	SplitSettings() (builtIn string, custom []sqlplan.Setting)
	// Locals returns the known settings that last only for the client's transaction, such as those of SET LOCAL, in the
	// order in which they were made.
	Locals() []sqlplan.Setting
	// Dialect returns the settings under which the client's SQL text is read, such as its encoding.
	Dialect() *exec.Dialect
	// ResultBypassReason returns why the client's state keeps its next statement from using the cache, or "".
	ResultBypassReason() string
	// ReadsCommitted reports whether the client's next statement runs at READ COMMITTED. byDefault is true if that is
	// the client's default level.
	ReadsCommitted(byDefault bool) bool
	// HasSessionBefore reports whether the client has a session that was opened before the given time.
	HasSessionBefore(time.Time) bool
	// MayAsk reports whether the client holds no server session, so that AskHome may take one to run a query of the
	// sidecar's own.
	MayAsk() bool
	// AskHome runs a statement that returns one value, in a session on the home shard that has the client's role and
	// settings, and on top of them the given transaction-local settings. shown has what set_config returns for each of
	// the given settings. It is nil if they change a parameter that a server reports in a ParameterStatus message.
	AskHome(*wire.Statement, []sqlplan.Setting) (value []byte, shown []string, err error)
}

// Request is an execution of a SELECT that ends its batch, and whose rows are fetched at once.
type Request struct {
	// Statement is the SELECT.
	Statement *exec.Statement
	// Binding holds the parameters and formats of the Bind message. It is nil for a simple Query.
	Binding *wire.Binding
	// Describes is true if the client has sent a Describe of the portal before the Execute.
	Describes bool
	// Limit is the row limit of the Execute message. Zero means all rows.
	Limit uint32

	// describeOnly is true if only the statement's description is wanted, to answer a Parse, and not its rows.
	describeOnly bool
}

// Answer says what the cache has for a Request.
type Answer struct {
	// Result is the cached result if Hit is true. Its messages are those that follow BindComplete, and are valid until
	// the task waits.
	Result resultcache.Result
	// Hit is true if the caller can send Result instead of running the statement.
	Hit bool
	// Bypass is the reason why the statement does not use the cache. If Find returns neither a reason nor a hit, the
	// caller must run the statement and then call End.
	Bypass string
	// Pure is true if the statement is known to do nothing but read tables: it changes no setting, and takes no lock
	// that the client could rely on.
	Pure bool
	// Narrowed names the columns that restrict the statement so that only writes of rows with the same values
	// invalidate its result, as in "public.a.x, public.b.y". It is empty if there are none.
	Narrowed string
	// InvalidatedBy is the table whose write has invalidated the stored result, and so caused a miss. It is empty if
	// the miss has another cause, such as that no result was stored.
	InvalidatedBy string
}

// Read looks up the statements of one worker, one at a time, and stores the answer after a miss.
type Read struct {
	// cache is the result cache's state on the event loop that serves the client.
	cache *Cache

	// needs holds the tokens on which the current statement depends, the cache entries by which writes and DDL
	// invalidate its result.
	needs needs
	// lookup holds the current request to the cache servers, and then its outcome.
	lookup resultcache.Lookup
	// link sends lookup to the cache servers.
	link resultcache.Link
	// waiter is the task that is suspended until the cache servers have answered the current request, or nil.
	waiter *task.Task
	// pending is true while a request to the cache servers has been started and its outcome has not come yet.
	pending bool
	// scratch holds the bytes that are hashed into the result's key: keyHead bytes, and then the encoded request.
	scratch []byte

	// shape is the SELECT that has missed and is running on the shards or a standby. It is nil outside a miss, which
	// lasts from Find to End. A hit that is being verified counts as a miss.
	shape *cacheable.Select
	// confirmation collects, during a miss, the sessions' replies on whether the statement's definitions are unchanged.
	confirmation confirmation
	// began is when the statement that has missed the cache started to run. ExcludeWait moves it forward, so that the
	// time since then measures only the work that a later hit saves.
	began time.Time
	// capture receives a copy of the messages that the client is sent during a miss, and between Describe and
	// KeepDescription.
	capture wire.Capture
	// renewal is the timer that renews this reader's lease on the missing result, which makes other readers wait for
	// that result instead of computing it too. It is nil if the reader has no lease.
	renewal *evloop.Timer
	// sampledMessages holds the messages of a hit that is treated as a miss, to be compared with the shards' answer. It
	// is nil for a real miss.
	sampledMessages []byte
	// sampledText is the normalized statement of the hit that is being verified, for the log.
	sampledText []byte
}

// NewRead returns a Read for one worker, which reuses it for all its lookups.
func (c *Cache) NewRead() *Read {
	r := &Read{cache: c}
	r.lookup.Admit = r.admitToken
	r.link = c.deps.NewLink(&r.lookup, func() {
		r.pending = false
		if r.waiter != nil {
			r.waiter.Wake()
		}
	})
	return r
}

// Size returns the size in bytes of the largest buffer that r keeps for its next use.
func (r *Read) Size() int {
	return max(cap(r.scratch), cap(r.capture.Messages), r.needs.size(), len(r.lookup.Result.Messages))
}

// call starts a request to the cache servers by calling request with r.link, and suspends t until the outcome is in
// r.lookup.
func (r *Read) call(t *task.Task, request func(resultcache.Link)) {
	r.pending = true
	request(r.link)
	r.waiter = t
	for r.pending {
		t.Suspend()
	}
	r.waiter = nil
}

// Find looks up the result of a statement, and may wait a limited time for another reader that is computing it. After a
// miss it has begun to capture out, and the caller must run the statement and then call End. A hit that is chosen for
// verification is returned as a miss. The caller must fail the statement with an error that Find returns.
func (r *Read) Find(c Client, q Request, out *wire.Output) (Answer, error) {
	if why := refusal(c, q); why != "" {
		return Answer{Bypass: why}, nil
	}
	deps := &r.cache.deps
	shape := q.Statement.Plan.Select
	r.scratch = q.append(append(r.scratch[:0], make([]byte, keyHead)...))
	if !shape.History.Wants(deps.Runner.Now(), func() uint32 { return crc32.ChecksumIEEE(r.scratch) }) {
		// The caller must still learn whether the statement is pure, so that later reads of its transaction can hit.
		_, judged, err := r.makePlan(c, q)
		return Answer{Bypass: whyBackedOff(&shape.History), Pure: judged.Pure}, err
	}
	p, a, err := r.fetch(c, q)
	if err != nil || a.Bypass != "" {
		return a, err
	}
	if r.lookup.Outcome == resultcache.Miss && shape.History.Slow() && c.MayAsk() {
		r.claimOrWait(c.Task(), p.profile.maxLeaseWait)
	}
	r.sampledMessages = nil
	switch outcome := r.lookup.Outcome; outcome {
	case resultcache.Bypass:
		r.needs.count(0, shape.History.Repeats())
		a.Bypass = r.lookup.Reason
		return a, nil
	case resultcache.Hit, resultcache.NearHit:
		shape.History.Hit()
		r.needs.count(cacheable.Worth(r.lookup.Result.Took), true)
		if outcome == resultcache.NearHit || !r.cache.verifier.wants(r.lookup.Result.Took) {
			deps.Counts.ResultHits++
			if outcome == resultcache.NearHit {
				deps.Counts.ResultNearHits++
			}
			a.Hit = true
			a.Result = r.lookup.Result
			return a, nil
		}
		// The verifier has chosen this hit, so the statement runs on the shards as after a miss.
		r.sampledMessages = bytes.Clone(r.lookup.Result.Messages)
		r.sampledText = q.Statement.Scanned.AppendNormalized(nil)
	case resultcache.Claimed:
		r.renewal = deps.Runner.AfterFunc(resultcache.LeaseLife/3, r.renew)
		fallthrough
	default:
		a.InvalidatedBy = r.countMiss(shape)
	}
	deps.Counts.ResultMisses++
	r.shape = shape
	r.began = deps.Runner.Now()
	r.capture.Limit = resultcache.MaxSize
	r.confirmation = confirmation{snapshot: p.snapshot, session: &p.profile.session}
	out.Capture(&r.capture)
	return a, nil
}

// ExcludeWait subtracts a wait from the measured duration of the current miss. That duration stands for the work that
// each later hit saves.
func (r *Read) ExcludeWait(waited time.Duration) { r.began = r.began.Add(waited) }

// Missed reports whether the current statement has missed, or is a hit that is being verified, and End has not been
// called yet.
func (r *Read) Missed() bool { return r.shape != nil }

// Confirm asks the session be whether the definitions of the missed statement are unchanged, and does not wait for the
// reply. Call it after the statement, for each session that has run it. End stores the answer only if all of them have
// confirmed the definitions.
func (r *Read) Confirm(be *backend.Backend) { r.confirmation.ask(be, r.shape) }

// fetchTries is the most lookups that one statement makes while the system catalogs or the topology keep changing.
const fetchTries = 3

// fetch decides whether the request may use the cache, and if so fetches its result, and the tokens that tell whether
// that is current, into r.lookup. It tries again if the tokens show that DDL may have outdated the sidecar's copy of
// the system catalogs. A failure of the cache servers shows in r.lookup.Outcome, not in a.Bypass or err, and counts as
// a miss in the statement's history.
func (r *Read) fetch(c Client, q Request) (p plan, a Answer, err error) {
	for range fetchTries {
		if p, a, err = r.makePlan(c, q); err != nil || a.Bypass != "" {
			return p, a, err
		}
		if p.topology != r.cache.deps.Topology.Current() { // The topology has changed during a wait.
			continue
		}
		r.findNeeds(c, q, p, &a)
		if a.Bypass != "" {
			// Assume that the statement's values repeat. Only a lookup could show that, and the statement gets none
			// until its table has other tokens.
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

// lookUp fetches the result of the request in r.scratch into r.lookup, with the tokens of r.needs, the cache entries
// that tell whether it is current. It reports whether the token that DDL invalidates is unchanged since p's snapshot of
// the system catalogs was read. If it may have changed, lookUp marks that snapshot as stale. confirmed is also false if
// the tokens could not be fetched, and r.lookup.Outcome is then Bypass.
func (r *Read) lookUp(c Client, p plan) (confirmed bool) {
	l := &r.lookup
	r.prepareLookup(p)
	r.call(c.Task(), resultcache.Link.Find)
	if l.Outcome == resultcache.Bypass {
		return false
	}
	if !p.snapshot.copies.confirm(catalogCopyOf(l)) {
		r.cache.snapshots[p.snapshot.scope].markStale(p.snapshot, l.Vnode)
		return false
	}
	return true
}

// prepareLookup fills in the request fields of r.lookup from p, r.needs and r.scratch. A result that depends on single
// column values is stored on the same vnode as the cache entry that tracks the first value's writes, so that a hit asks
// only one server.
func (r *Read) prepareLookup(p plan) {
	l := &r.lookup
	results := p.topology.Results()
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

// keyHead is the number of bytes that Read.scratch reserves before the request, for needs.version, the profile's digest
// and the epoch of the last flush.
const keyHead = 8 + sha256.Size + 8

// key returns the result's cache key, a hash of r.scratch, which holds the encoded request. It first fills the leading
// keyHead bytes with the version of the definitions that the statement uses, the hash of the client's role and
// settings, and flush, the topology epoch in which cached results were last flushed. The keys of release 0.3.0
// (description.byStamps) leave that version out.
func (r *Read) key(p plan, flush uint64) [sha256.Size]byte {
	head := binary.BigEndian.AppendUint64(r.scratch[:0], uint64(r.needs.version))
	head = append(head, p.profile.digest[:]...)
	binary.BigEndian.PutUint64(r.scratch[len(head):], flush)
	if p.snapshot.byStamps {
		return sha256.Sum256(r.scratch[8:])
	}
	return sha256.Sum256(r.scratch)
}

// append appends to dst everything in the request that the answer depends on: the statement without its comments, its
// values, and the kind of messages that ask for it. The client and the database are not included.
func (q Request) append(dst []byte) []byte {
	st := q.Statement
	if st.Named && !q.describeOnly {
		// ResultKey covers the settings under which a server has read the literals. The signature keeps the client from
		// being served columns that a migration has given the statement since. A server would refuse it those too.
		dst = binary.BigEndian.AppendUint64(append(append(dst, 'N'), st.ResultKey[:]...), uint64(st.Signature))
	} else {
		dst = wire.AppendValue(wire.AppendTypes(append(dst, 'U'), st.Types), st.Scanned.Shape)
		dst = st.AppendLiterals(dst)
	}
	// An unnamed statement needs the signature too, if it was described in a round trip of its own.
	if !st.Named && st.Signature != 0 {
		dst = binary.BigEndian.AppendUint64(append(dst, 'S'), uint64(st.Signature))
	}
	switch {
	case q.describeOnly:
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
