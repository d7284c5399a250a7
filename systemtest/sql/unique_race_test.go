package sql

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/failpoint"
	"ringside/internal/rig"
)

const (
	racers = 32
	// addressesPerRound makes each address the aim of one client in four, with each way to write among them.
	addressesPerRound = 4
)

// redisSteps are the points between the steps of a commit on the Redis port.
var redisSteps = []failpoint.Point{failpoint.Begun, failpoint.Stated, failpoint.Committing, failpoint.Committed, failpoint.Cleaning}

// A race is a cluster of three sidecars and three shards, whose clients want the same addresses.
type race struct {
	*bank
	rounds int
	conns  [racers]*pgx.Conn // nil: none is open

	mu     sync.Mutex
	counts map[string]int // of the answers, by kind
}

// Of the clients that race for an address, exactly one gets it, whatever moves or dies meanwhile (P10).
func TestRaceForAddresses(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	rig.Busy(t)
	c := startServers(t, plan{
		shards: 3, maxConnections: 64, config: "invalidation: off", queryWait: "20s",
		settings:  map[string]string{"max_connections": "100", "max_prepared_transactions": "64"},
		schema:    `create table people (k bigint primary key, email text unique, n int not null default 0)`,
		keyspaces: []string{`{ name: person, pattern: "person:{k:int}", table: people, value: email, ttl: 10m }`},
	}, 2)
	r := &race{bank: &bank{cluster: c, bankState: &bankState{}}, counts: map[string]int{}}
	for range 3 {
		s := c.Add()
		s.Binary = rig.FailingProgram(t)
		if r.launch(s); len(c.Sidecars) == 1 {
			s.MustRun("table", "shard", "--wait", "--by", "k", "people")
			s.MustRun("table", "shard", "--wait", "--by", "id", "users")
			s.MustRun("table", "shard", "--wait", "--by", "tenant", "orders")
		}
	}
	t.Cleanup(r.disconnect)
	defer func() { t.Logf("%d rounds; answers: %v", r.rounds, r.counts) }()
	connect(t, c.endpoint()).exec(`insert into users (id) select generate_series(0, 10 * 33)`)

	for range 4 {
		r.round(false, nil)
		r.upsertRound()
	}
	for i, step := range commitSteps {
		r.killRound(c.Sidecars[i%3], step, false)
	}
	for i, step := range redisSteps {
		r.killRound(c.Sidecars[i%3], step, true)
	}
	for i, to := range []string{"s3", "s1", "s2"} {
		moved := make(chan rig.Result, 1)
		go func() { moved <- c.First().Run("move", "start", "--wait", "--vnodes", "0-32767", "--to", to) }()
		for n := 0; len(moved) == 0; n++ {
			if r.round(true, nil); n == 0 {
				r.killRound(c.Sidecars[1+i%2], []failpoint.Point{failpoint.Preparing, failpoint.Prepared, failpoint.Decided}[i], false)
			}
		}
		if result := <-moved; result.Code != 0 {
			t.Fatalf("the move to %s: %+v", to, result)
		}
	}
	c.First().MustRun("move", "verify")
}

func (r *race) key(racer int) int { return r.rounds*100 + racer }

func (r *race) address(racer int) string {
	return fmt.Sprintf("%d-%d@example.com", r.rounds, racer/4%addressesPerRound)
}

func (r *race) count(kind string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.counts[kind]++
}

// touchSQL changes rows of a racer's own on several shards, so that its transaction commits in two phases.
func touchSQL(racer int) string {
	return fmt.Sprintf(`update users set visits = visits + 1 where id between %d and %d`, 10*racer, 10*racer+9)
}

// round has all racers write at once, and fails unless each address has one holder, which is the one racer that was
// told so. disturbed allows the errors that ask for a repetition. meanwhile may return the key of a further claimant of
// the first address, whose outcome is unknown.
func (r *race) round(disturbed bool, meanwhile func(start func()) int) {
	r.Helper()
	r.rounds++
	c := connect(r, r.endpoint())
	rig.Eventually(r, func() error { // a cut-over may refuse it
		_, err := c.try(fmt.Sprintf(`insert into people (k) select generate_series(%d, %d, 4)`, r.key(1), r.key(racers-1)))
		if err != nil && (!disturbed || sqlState(err) != "40001") {
			r.Fatal(err)
		}
		return err
	})
	c.close()
	var won [racers]bool
	var errs [racers]error
	var all sync.WaitGroup
	start := func() {
		for i := range racers {
			all.Go(func() { won[i], errs[i] = r.claim(i, disturbed) })
		}
	}
	claimant := -1
	if meanwhile == nil {
		start()
	} else {
		claimant = meanwhile(start)
	}
	all.Wait()
	rig.Must(r, errors.Join(errs[:]...))
	if disturbed {
		r.awaitResolved()
	}
	for first := 0; first < 4*addressesPerRound; first += 4 {
		var want []string
		for i, has := range won {
			if has && r.address(i) == r.address(first) {
				want = append(want, fmt.Sprint(r.key(i)))
			}
		}
		if len(want) == 0 && first == 0 && claimant >= 0 {
			want = []string{fmt.Sprint(claimant)}
		}
		if len(want) != 1 {
			r.Fatalf("%s was given to %v", r.address(first), want)
		}
		rig.Must(r, differ("the holders of "+r.address(first), r.holders(r.address(first)), want[0]))
	}
}

func (r *race) holders(address string) string {
	for _, s := range r.Sidecars {
		if s.Running() {
			c := connect(r, dsn(s.Postgres, "app", "app"))
			defer c.close()
			return c.exec(`select k from people where email = $1`, address)
		}
	}
	return "no sidecar runs"
}

// claim writes until the racer has a definite answer. After its sidecar has died, it goes on with the next.
func (r *race) claim(i int, disturbed bool) (won bool, err error) {
	for s, end := i%3, time.Now().Add(rig.Limit); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		var answer string
		if i%4 == 3 {
			answer = r.Sidecars[s].Try("SET", fmt.Sprint("person:", r.key(i)), r.address(i))
		} else {
			answer = r.write(i, r.Sidecars[s])
		}
		switch kind, _, _ := strings.Cut(strings.TrimPrefix(answer, "-"), " "); {
		case answer == "OK", disturbed && strings.Contains(answer, "people_pkey"): // an unanswered attempt won
			r.count("won")
			return true, nil
		case strings.Contains(answer, `violates unique constraint "people_email_key"`) && (kind == "23505" || kind == "BADROW"):
			r.count(kind)
			return false, nil
		case kind == "TRYAGAIN" && strings.Contains(answer, "locked by another transaction"):
			r.count("locked") // the Redis port bounds every wait for a lock
		case kind == "40001" && i%4 == 2: // the sidecar cannot repeat a COPY
			r.count("40001 of COPY")
		case disturbed && (kind == "40001" || kind == "TRYAGAIN" || kind == "OVERLOADED"): // a new sidecar has few sessions
			r.count(kind)
		case disturbed && r.dies(r.Sidecars[s]):
			r.count("sidecar died")
			s = (s + 1) % 3
		default:
			return false, fmt.Errorf("racer %d for %s: %s", i, r.address(i), answer)
		}
	}
	return false, fmt.Errorf("racer %d has got no definite answer", i)
}

// dies allows for the moment between the end of a process's connections and the notice of its death.
func (r *race) dies(s *rig.Sidecar) bool {
	for end := time.Now().Add(5 * time.Second); s.Running() && time.Now().Before(end); {
		time.Sleep(10 * time.Millisecond)
	}
	return !s.Running()
}

// write is one attempt by INSERT, UPDATE or COPY. The second half of the racers make it in a transaction.
func (r *race) write(i int, s *rig.Sidecar) string {
	ctx, cancel := context.WithTimeout(context.Background(), rig.Limit)
	defer cancel()
	conn, err := r.connection(ctx, i, s)
	inBlock := i >= racers/2
	if err == nil && inBlock {
		_, err = conn.Exec(ctx, "begin; "+touchSQL(i))
	}
	switch {
	case err != nil:
	case i%4 == 0:
		_, err = conn.Exec(ctx, `insert into people (k, email) values ($1, $2)`, r.key(i), r.address(i))
	case i%4 == 1:
		_, err = conn.Exec(ctx, `update people set email = $2 where k = $1`, r.key(i), r.address(i))
	default:
		data := strings.NewReader(fmt.Sprintf("%d\t%s\n", r.key(i), r.address(i)))
		_, err = conn.PgConn().CopyFrom(ctx, data, `copy people (k, email) from stdin`)
	}
	if err == nil && inBlock {
		_, err = conn.Exec(ctx, "commit")
	}
	if conn != nil && conn.PgConn().TxStatus() != 'I' {
		_, _ = conn.Exec(ctx, "rollback") // a connection that fails is closed
	}
	if e, ok := errors.AsType[*pgconn.PgError](err); ok {
		return e.Code + " " + e.Message
	} else if err != nil {
		return err.Error()
	}
	return "OK"
}

func (r *race) connection(ctx context.Context, i int, s *rig.Sidecar) (_ *pgx.Conn, err error) {
	if r.conns[i] == nil || r.conns[i].IsClosed() {
		r.conns[i], err = pgx.Connect(ctx, dsn(s.Postgres, "app", "app"))
	}
	return r.conns[i], err
}

func (r *race) disconnect() {
	for i, conn := range r.conns {
		if conn != nil {
			(&client{conn, r}).close()
		}
		r.conns[i] = nil
	}
}

// killRound is a round in which a sidecar dies at a step of a commit. A SQL commit has the first address.
func (r *race) killRound(victim *rig.Sidecar, step failpoint.Point, byRedis bool) {
	r.Helper()
	r.round(true, func(start func()) int {
		key := r.key(racers)
		if byRedis {
			r.order(victim, points{step: dies})
			start()
			victim.Try("SET", fmt.Sprint("person:", key), fmt.Sprint("spare-", key))
			return -1
		}
		c := connect(r, dsn(victim.Postgres, "app", "app"))
		defer c.close()
		_, err := c.try(fmt.Sprintf(`begin; %s; insert into people values (%d, '%s')`, touchSQL(racers), key, r.address(0)))
		if err != nil && sqlState(err) != "40001" {
			r.Fatal(err)
		}
		r.order(victim, points{step: dies})
		start()
		// A cut-over may have undone the transaction, and then another one has to reach the step.
		for _, err = c.try("commit"); victim.Running() && (err == nil || sqlState(err) == "40001"); {
			_, err = c.try(fmt.Sprintf(`begin; %s; commit`, touchSQL(racers)))
		}
		return key
	})
	r.awaitDeath(victim)
	r.disconnect()
	r.launch(victim)
}

// upsertRound has all racers upsert one address, each with a key of its own.
func (r *race) upsertRound() {
	r.Helper()
	r.rounds++
	const upsert = `insert into people values ($1, $2, 1) on conflict (email) do update set n = people.n + 1`
	var errs [racers]error
	var all sync.WaitGroup
	for i := range racers {
		all.Go(func() {
			conn, err := r.connection(r.Context(), i, r.Sidecars[i%3])
			if errs[i] = err; err == nil {
				_, errs[i] = conn.Exec(r.Context(), upsert, r.key(i), r.address(0))
			}
		})
	}
	all.Wait()
	rig.Must(r, errors.Join(errs[:]...))
	c := connect(r, r.endpoint())
	defer c.close()
	c.want(fmt.Sprint(racers), `select n from people where email = $1`, r.address(0))
}
