package systemtest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/failpoint"
	"ringside/internal/local/localcluster"
	"ringside/internal/rig"
)

// Standbys in the proof of cached results. Each shard has one, and runs slow misses there. Their faults are in
// proofreplica_test.go, but for those that need the load's tables.

const (
	// guest is a user who may read the jobs only as a member of pg_read_all_data.
	guest = "guest"

	// healthyTimes is how many times longer a standby is left alone than its last fault took.
	healthyTimes = 3
	// conflictWithin bounds the wait for a query that a standby cancels.
	conflictWithin = 3 * second
)

// withReplicaReads has missed results run on standbys. The sampler is off, since it would delete stale results.
func (run resultRun) withReplicaReads(o *localcluster.Options) {
	o.Config += "verify_rate: 0\n"
	o.Endpoint.Keys["replica_reads"] = "true"
	o.Endpoint.Users = []localcluster.User{{Name: "app"}, {Name: guest}}
	o.Settings["max_standby_streaming_delay"] = "0" // a query that holds up the replay is cancelled at once
	if run.asyncCommit {
		o.Settings["synchronous_commit"] = "off"
	}
}

// addSearches adds two queries that need one shard and read thousands of rows there: one whose results are cached, and
// one that never repeats.
func (l *resultLoad) addSearches(table string, columns func(user int) sums) {
	search := "select count(owner) - 1, sum(points) from " + table + " where user_id = $1 and queue not like '%x%'"
	l.searches = append(l.searches, l.add(search, columns), l.add(search+" and n > "+nonce, columns))
}

// prepareStandbys takes the guest's rights to the jobs away, lets the application give it that role, and waits until
// the standbys have replayed the set-up.
func (l *resultLoad) prepareStandbys() {
	t := l.p.t
	t.Helper()
	l.p.patience = longPatience // a busy machine must not look like an error
	_, err := onSidecar(t.Context(), l.p.c.First(), "revoke all on "+strings.Join(jobTables, ", ")+" from "+guest)
	rig.Must(t, err)
	for _, sh := range l.p.c.Shards {
		rig.Must(t, onShard(sh, "grant pg_read_all_data to app with admin option"))
		rig.Must(t, onShard(sh, "set synchronous_commit = on; revoke pg_read_all_data from "+guest))
		standby := rig.Connect(t, sh.Replica.DSN())
		rig.Await(t, "the standby of "+sh.Name+" has the tables", func() bool {
			return query(t, standby, "select pg_has_role('"+guest+"', 'pg_read_all_data', 'usage')::text") == "false"
		})
	}
}

// standbyReads counts the misses of all sidecars by the outcomes of ringside_sql_replica_reads_total.
type standbyReads struct{ served, behind, failed, unavailable, quick, ineligible atomic.Int64 }

func (r *standbyReads) follow(p *proof) {
	series := func(outcome string) string { return `ringside_sql_replica_reads_total{outcome="` + outcome + `"}` }
	p.addUp(map[string]*atomic.Int64{
		series("served"): &r.served, series("behind"): &r.behind, series("failed"): &r.failed,
		series("unavailable"): &r.unavailable, series("quick"): &r.quick, series("ineligible"): &r.ineligible,
	})
}

// slow returns how many misses were meant for a standby.
func (r *standbyReads) slow() int64 {
	return r.served.Load() + r.behind.Load() + r.failed.Load() + r.unavailable.Load()
}

func (r *standbyReads) String() string {
	return fmt.Sprintf("standbys served %d of %d slow misses (%d behind, %d failed, %d unavailable); "+
		"%d were quick, %d ineligible", r.served.Load(), r.slow(), r.behind.Load(), r.failed.Load(),
		r.unavailable.Load(), r.quick.Load(), r.ineligible.Load())
}

// withStandbys returns the goal with fewer reads and hits, and more writes. Here the misses matter, and each takes
// about a millisecond.
func (g resultGoal) withStandbys() resultGoal {
	g.reads /= 4
	g.readsPerWrite = 100
	g.served = 0.25 // on a busy machine even a healthy standby is often late
	if g.long {
		g.served = 0.5
		g.writes = g.reads / 500
		g.hits = 1.0 / 3
	}
	return g
}

// wantOfStandbys passes to want what the goal asks of a run with standbys. The readers count the searches that never
// repeat themselves, so a sidecar cannot reach the share by calling slow misses quick or ineligible.
func (g resultGoal) wantOfStandbys(l *resultLoad, s *schedule, want func(what string, got, least int64)) {
	var neverRepeated int64
	for _, q := range l.searches {
		if strings.Contains(q.text, nonce) {
			neverRepeated += q.reads.Load()
		}
	}
	slow := max(l.standbyReads.slow(), neverRepeated)
	want("slow misses served by standbys", l.standbyReads.served.Load(), int64(g.served*float64(slow))+1)
	for _, kind := range l.standbyFaults() {
		want("times that "+kind.name, int64(s.succeeded(kind.name)), int64(max(g.changes, 1)))
	}
}

type standbyFaultKind struct {
	name   string
	strike func(standbyFault) error
	// homeOnly keeps it to the home shard, since it needs searches, and moves may leave another shard none.
	homeOnly bool
}

func (l *resultLoad) standbyFaults() []standbyFaultKind {
	return []standbyFaultKind{
		{"a standby cancels a query", standbyFault.conflict, true},
		{"a right is revoked", l.revoke, true},
		{"a standby is promoted", standbyFault.promote, false},
		{"a standby lags", standbyFault.lag, false},
		{"a standby's replay is paused", standbyFault.pauseReplay, false},
		{"a standby's processes are stopped", standbyFault.stopProcesses, false},
		{"a standby is killed", standbyFault.kill, false},
		{"a standby is restarted", standbyFault.restart, false},
	}
}

// standbyLanes returns a lane for each shard, which strikes with the kind of fault that the run has had least. A
// standby is healthy for most of the time on a machine of any speed, so it can serve most misses.
func (l *resultLoad) standbyLanes(g resultGoal) (lanes []lane) {
	longest := 500 * time.Millisecond
	if g.long {
		longest = 2 * second
	}
	for i, sh := range l.p.c.Shards {
		kinds := slices.DeleteFunc(l.standbyFaults(), func(k standbyFaultKind) bool { return k.homeOnly && i > 0 })
		var last time.Duration // how long the previous fault took
		act := func(s *schedule, rnd *rand.Rand) (string, error) {
			if !s.pause(healthyTimes * last) {
				return "the run has ended", nil
			}
			rnd.Shuffle(len(kinds), func(a, b int) { kinds[a], kinds[b] = kinds[b], kinds[a] })
			kind := slices.MinFunc(kinds, func(a, b standbyFaultKind) int {
				return s.succeeded(a.name) - s.succeeded(b.name)
			})
			begun := time.Now()
			err := kind.strike(s.faultOfStandby(sh, between(rnd, 200*time.Millisecond, longest)))
			last = time.Since(begun)
			return fmt.Sprintf("%s: %s for the last %v", kind.name, sh.Name, last.Round(time.Millisecond)), err
		}
		lanes = append(lanes, lane{"standby " + sh.Name, second / 10, act})
	}
	return lanes
}

// conflict locks the jobs on the primary again and again, until the standby has cancelled a query to replay that.
func (f standbyFault) conflict() error {
	const conflicts = "select confl_lock from pg_stat_database_conflicts where datname = current_database()"
	// A lock that waited would hold up the load, and could close a cycle with a transaction on both shards.
	const lock = `do $$ begin set local synchronous_commit = on; set local lock_timeout = '20ms'; lock table public.%s;
exception when lock_not_available then end $$`
	ctx, cancel := context.WithTimeout(context.Background(), longPatience)
	defer cancel()
	standby, err := pgx.Connect(ctx, f.standby.DSN())
	if err != nil {
		return err
	}
	defer standby.Close(ctx)
	var before, now int64
	if err := standby.QueryRow(ctx, conflicts).Scan(&before); err != nil {
		return err
	}
	for end := time.Now().Add(conflictWithin); time.Now().Before(end) && f.pause(second/50); {
		if err := onShard(f.primary, fmt.Sprintf(lock, jobTables[rand.IntN(len(jobTables))])); err != nil {
			return err
		}
		if err := standby.QueryRow(ctx, conflicts).Scan(&now); err != nil || now > before {
			return err
		}
	}
	return errors.New("no query held a lock in time")
}

// revoke takes the guest's right to read the jobs away through the SQL port, while a standby replays nothing. Each
// sidecar must then refuse the guest's searches, which that standby would still answer. The right is a membership,
// which leaves the checksums of the tables' definitions as they are.
func (l *resultLoad) revoke(f standbyFault) error {
	ctx, cancel := context.WithTimeout(context.Background(), longPatience)
	defer cancel()
	if _, err := onSidecar(ctx, l.p.c.First(), "grant pg_read_all_data to "+guest); err != nil {
		return err
	}
	l.searchAsGuest(ctx, func(_ string, err error) { l.countReadError(err) })
	return f.withoutReplay(func() error {
		if _, err := onSidecar(ctx, l.p.c.First(), "revoke pg_read_all_data from "+guest); err != nil {
			return err
		}
		l.searchAsGuest(ctx, l.wantRefusal)
		return nil
	})
}

// searchAsGuest sends each search for one user through each sidecar, and passes the outcomes to check.
func (l *resultLoad) searchAsGuest(ctx context.Context, check func(search string, err error)) {
	for i, s := range l.p.c.Sidecars {
		conn, err := pgconn.Connect(ctx, s.DSNOf(guest))
		if err != nil {
			l.countReadError(err)
			continue
		}
		for _, q := range l.searches {
			search := q.with(l.ids[i%len(l.ids)])
			check(search+" through "+s.Name, conn.Exec(ctx, search).Close())
		}
		l.countReadError(conn.Close(ctx))
	}
}

func (l *resultLoad) wantRefusal(search string, err error) {
	const insufficientPrivilege = "42501"
	switch pg, answered := errors.AsType[*pgconn.PgError](err); {
	case err == nil:
		l.foundStale("%s was answered after a REVOKE", search)
	case !answered || pg.Code != insufficientPrivilege:
		l.countReadError(err)
	}
}

// Guards the proof with standbys: without the wait for their replay, it finds a stale result. That also shows that
// standbys run the queries.
func TestProofOfStandbysCanFail(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	rig.Busy(t)
	wantStaleResult(t, resultRun{standbys: true}, func(l *resultLoad) []lane {
		rig.Must(t, l.p.network.without(failpoint.Mark))
		return []lane{{"standby", second, func(s *schedule, _ *rand.Rand) (string, error) {
			return "a standby's replay is paused", s.faultOfStandby(l.p.c.Shards[0], second).pauseReplay()
		}}}
	})
}
