package origin

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/prometheus/client_golang/prometheus"

	"ringside/internal/failpoint"
	"ringside/internal/pgpool"
	"ringside/internal/pollrelay"
	"ringside/shard"
	"ringside/shard/keyspace"
)

// A load may be answered by a replica, a physical standby of the shard, without being any older for it (promise P3). The primary is asked where its log ends, after the
// load was called; the replica reads the rows once it has replayed up to there. That is the read index of Raft (Ongaro, "Consensus: Bridging Theory and Practice", 6.4).
// The primary has one small statement in place of one that reads hundreds of rows, perhaps from its disk.
//
// A replica only ever saves work: whatever is wrong with it, or unusual about its answer, the primary is asked. It confirms no view.

const (
	// replayLooks is how often a replica looks, a millisecond apart, whether it has come to the mark.
	replayLooks = 20
	// A replica has these parts of the time of a load and of the wait for a session: the primary may have to do it after all.
	replicaLoadPart  = 4
	replicaQueuePart = 10
)

// awaitSQL ends when the log is replayed up to $1, or after $2 looks. (PostgreSQL has no statement for it up to version 18.)
const awaitSQL = `select from generate_series(1, $2::int)
where case when pg_last_wal_replay_lsn() - '0/0' >= $1::bigint then true else pg_sleep(0.001) is null end limit 1`

// replicaAskSQL is askSQL for a replica. pgpool.Monitor.NoDemandSQL must be appended.
var replicaAskSQL = `select ` + replayedSQL + `, ` + pgpool.NoneStarvingSQL + `, `

// errUnusual is about an answer of a replica that is not wrong, but is left to the primary: the view has changed since the mark, or rows are not the shard's.
var errUnusual = errors.New("the view or the owner of a row has changed")

// replica is one standby of a shard. Its pool has seats, a door and a poller of its own, and a budget as large as the shard's.
type replica struct {
	pool  *pool
	relay *pollrelay.Relay // tells whether this sidecar polls

	mu       sync.Mutex // guards the following
	replayed int64      // by the last answer to the poller; 0: there was none, or none of use
	failures int        // of loads, in a row
	rests    time.Time  // until then it is given no load
	fault    error      // of the last load
	loads    ReplicaLoads

	pollFault error // of the last answer to the poller
	sqlFault  error // of the last statement of a SQL client that was meant for the replica

	wantedAt  time.Time // by a load
	suspended bool      // it is not polled: see restsReplica
}

// ReplicaLoads counts the statements that were meant for a replica, by how they ended. All but those that it served went to the primary.
type ReplicaLoads struct {
	Served  uint64
	Behind  uint64 // it had not replayed enough in time
	Changed uint64 // the view or the owner of a row had changed
	Failed  uint64 // it had no session or no answer in time, or is of no use
}

// ReplicaStats is a snapshot of one replica.
type ReplicaStats struct {
	Name        string // SHARD/replicaN, by its place in ShardConfig.Replicas, from 1
	InUse, Idle int    // sessions
	Loads       ReplicaLoads
	Fault       string // why it is not used, or did not serve the last load; empty when all is well
}

// addReplicas gives the pool of a primary those of its replicas. It opens no connection.
func (p *pool) addReplicas(limit int) error {
	cfg := p.cfg
	cfg.LoadTimeout, cfg.QueueWait = cfg.LoadTimeout/replicaLoadPart, cfg.QueueWait/replicaQueuePart
	unrecorded := poolTimings{poll: prometheus.ObserverFunc(func(float64) {})}
	var forSQL []pgpool.Replica
	for i := range p.conf.Replicas {
		r := &replica{relay: pollrelay.Of(cfg.Layout)}
		var err error
		if r.pool, err = newPool(p.conf.replica(i), cfg, limit, &word{}, unrecorded, p.door, p.owns, p.log); err != nil {
			return err
		}
		r.pool.standby = r
		r.pool.sessions.Clients().SetDSN(p.conf.Replicas[i])
		p.replicas = append(p.replicas, r)
		forSQL = append(forSQL, sqlReplica{replica: r, primary: p})
	}
	p.sessions.Clients().SetReplicas(forSQL)
	return nil
}

// question is what the poller of a replica asks. noDemand is the expression of pgpool.Monitor.NoDemandSQL.
func (r *replica) question(ctx context.Context, conn *pgx.Conn, noDemand string) (pgpool.Signals, error) {
	var at position
	noneStarves, noneWaits := true, true
	err := explainPosition(conn.QueryRow(ctx, replicaAskSQL+noDemand).Scan(at.columns(&noneStarves, &noneWaits)...))
	if err == nil {
		err = at.follows()
	}
	if err != nil {
		at.lsn = 0
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.replayed, r.suspended = at.lsn, false
	r.pollFault = err
	return pgpool.Signals{Starving: !noneStarves, Demand: !noneWaits}, err
}

// nextReplica returns the replica whose turn it is, of those that are worth trying, and how far it is known to have replayed; nil: there is none.
func (p *pool) nextReplica() (_ *replica, replayed int64) {
	for range p.replicas {
		r := p.replicas[p.turn.Add(1)%uint64(len(p.replicas))]
		if replayed := r.want(time.Now()); replayed > 0 && r.pool.sessions.Refusal() == nil {
			return r, replayed
		}
	}
	return nil, 0
}

// loadAnywhere is loadNow by a replica, if there is one that has all that the primary has now.
func (p *pool) loadAnywhere(ctx context.Context, ks *keyspace.Keyspace, keys []keyspace.Key, sent func()) ([]Row, shard.View, error) {
	r, replayed := p.nextReplica()
	if r == nil {
		return p.loadNow(ctx, pgpool.Batch, ks, keys, sent)
	}
	var mark position
	var view viewRow
	var t *table
	var answer error
	err := p.run(ctx, pgpool.Batch, func(ctx context.Context, conn *pgx.Conn) error {
		sent()
		if t, answer = p.describe(ctx, conn, ks.Table, false); answer != nil {
			return answer
		}
		asked := time.Now()
		scan := func(row pgx.Row) error { return row.Scan(mark.columns(&view.epoch, &view.phase, &view.previous)...) }
		answer = p.afterBranches(ctx, conn, stripesOf(keys...), scan,
			`select `+markSQL+`, coalesce(v.epoch, 0), coalesce(v.phase, 0::smallint), coalesce(v.previous, 0)
from (values (1)) as one left join ringside.view v on v.shard = $1`, p.name)
		if answer == nil {
			p.word.mentioned(p, view.view(), asked)
		}
		return answer
	})
	ctx = context.WithoutCancel(ctx) // it bounds the wait for the first session
	switch {
	case err == nil && !t.exists(), errors.Is(answer, shard.ErrLocked): // the primary says which rows that concerns
	case err == nil:
		rows, err := r.load(ctx, p, mark, replayed, view.view(), t, ks, keys)
		r.note(err)
		if err == nil {
			return rows, view.view(), nil
		}
	case errors.Is(answer, shard.ErrCatalogsUnread):
		return nil, shard.View{}, err
	case answer == nil || pgpool.IsTimeout(answer) || code(answer) == codeQueryCanceled:
		return nil, shard.View{}, err // the primary has no session, or no time: it would have none for the rows either
	default:
		r.note(fmt.Errorf("the primary does not say where its log ends: %w", explainPosition(answer)))
	}
	return p.loadNow(ctx, pgpool.Batch, ks, keys, sent)
}

// load reads rows that are no older than the mark, at which the primary had that view. earlier is that of position.covers.
//
// The statements are one transaction, so that no pooler sends them to different servers, and one round trip. Under READ COMMITTED the snapshot of the rows is
// younger than the look at the position; in one statement, or at a higher level, it would be older.
func (r *replica) load(ctx context.Context, primary *pool, mark position, earlier int64, view shard.View, t *table, ks *keyspace.Keyspace, keys []keyspace.Key) ([]Row, error) {
	if primary.loadLeavesState(t) {
		return nil, errUnusual
	}
	keyed := primary.keyed.Load()
	sql, args, err := primary.loadStatement(t, ks, keys, keyed)
	if err != nil {
		return nil, err
	}
	if failpoint.Without(failpoint.Mark) {
		mark.lsn, earlier = 0, 0
	}
	var at position
	var got loaded
	var batch pgx.Batch
	batch.Queue(beginSQL)
	batch.Queue(awaitSQL, mark.lsn, replayLooks)
	batch.Queue(`select ` + replayedSQL).QueryRow(func(row pgx.Row) error { return row.Scan(at.columns()...) })
	batch.Queue(sql, args...).Query(func(result pgx.Rows) (err error) {
		got, err = primary.scanLoad(result, t, keys, keyed)
		primary.summary.heard(got.unsummarized)
		return err
	})
	batch.Queue(commitSQL)
	err = r.pool.run(ctx, pgpool.Batch, func(ctx context.Context, conn *pgx.Conn) error {
		if err := r.pool.inheritForLoad(ctx, conn, t); err != nil {
			return err
		}
		defer since(primary.timings.load, time.Now())
		defer rollback(conn)
		return conn.SendBatch(ctx, &batch).Close()
	})
	if err == nil {
		err = at.covers(mark, earlier)
	}
	switch {
	case isEncodingError(err): // the fault of one key, which the primary finds
		return nil, errUnusual
	case err != nil:
		return nil, err
	case !got.isSetUp, got.view != view, got.asunder && !keyed, slices.ContainsFunc(got.rows, func(row Row) bool { return row.Err != nil }):
		return nil, errUnusual
	}
	return got.rows, nil
}

// note takes note of how a load has ended.
func (r *replica) note(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.loads.count(err)
	if !errors.Is(err, errUnusual) {
		r.restAfter(err)
	}
}

func (l *ReplicaLoads) count(err error) {
	switch {
	case err == nil:
		l.Served++
	case errors.Is(err, errUnusual):
		l.Changed++
	case errors.Is(err, errBehind):
		l.Behind++
	default:
		l.Failed++
	}
}

// restAfter makes the replica rest after a failure, the longer the more there were: each costs its readers time. The
// caller holds r.mu.
func (r *replica) restAfter(err error) {
	r.fault = err
	if err == nil {
		r.failures = 0
		return
	}
	if now := time.Now(); !now.Before(r.rests) { // those that were under way together fail once
		r.failures++
		r.rests = now.Add(nextQuestion(r.pool.cfg.ViewTTL, r.failures, rand.Float64()))
	}
}

func (r *replica) stats(now time.Time) ReplicaStats {
	of := r.pool.stats(now)
	r.mu.Lock()
	defer r.mu.Unlock()
	s := ReplicaStats{Name: of.Name, InUse: of.InUse, Idle: of.Idle, Loads: r.loads, Fault: of.LastError}
	switch {
	case r.suspended:
		s.Fault = "" // what was last found may be long past
	case s.Fault != "":
	case r.replayed == 0:
		s.Fault = errUnheard.Error()
	case r.fault != nil:
		s.Fault = r.fault.Error()
	case r.sqlFault != nil:
		s.Fault = r.sqlFault.Error()
	}
	return s
}
