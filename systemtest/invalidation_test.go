package systemtest

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/local/localcluster"
	"ringside/internal/rig"
)

// followed is one shard in /invalidation.
type followed struct {
	Name, State, Follower, Reason string
	LagMS                         *int64 `json:"lag_ms"`
	Degraded                      bool
	Slot                          string
}

func following(s *rig.Sidecar) map[string]followed {
	body, err := s.TryPage("/invalidation")
	if err != nil {
		return nil
	}
	var answer struct{ Shards []followed }
	if err := json.Unmarshal([]byte(body), &answer); err != nil {
		return nil
	}
	out := map[string]followed{}
	for _, f := range answer.Shards {
		out[f.Name] = f
	}
	return out
}

// awaitFollowers waits until these sidecars know that each shard is followed.
func (c *cluster) awaitFollowers(t testing.TB, sidecars ...*rig.Sidecar) time.Duration {
	t.Helper()
	return rig.Within(t, rig.Limit, "every shard is followed", func() bool {
		for _, s := range sidecars {
			all := following(s)
			for _, sh := range c.Shards {
				if f := all[sh.Name]; f.Follower == "" || f.LagMS == nil || f.Degraded {
					return false
				}
			}
		}
		return true
	})
}

// bystander is a session past ringside on the shard of a row, and readers of it through both sidecars.
type bystander struct {
	c       *cluster
	readers []*wire
	conns   map[string]*pgx.Conn
}

func newBystander(t testing.TB, c *cluster) *bystander {
	t.Helper()
	b := &bystander{c: c, conns: map[string]*pgx.Conn{}}
	for _, s := range c.Sidecars {
		b.readers = append(b.readers, dial(t, s.Redis))
	}
	for _, s := range c.Shards {
		b.conns[s.Name] = rig.Connect(t, s.DSN())
	}
	return b
}

// of returns the session on the shard that owns a row.
func (b *bystander) of(t testing.TB, key string) *pgx.Conn {
	t.Helper()
	return b.conns[lookup(t, b.c.Sidecars[0], key).Shard]
}

// sees waits until every reader reads want, and returns how long that took.
func (b *bystander) sees(t testing.TB, want, key string) time.Duration {
	t.Helper()
	begun := time.Now()
	for _, r := range b.readers {
		r.awaitReply(t, want, "GET", key)
	}
	return time.Since(begun)
}

const userJSON = "select row_to_json(u)::text from users u where id = $1"

// followedCluster starts a cluster and waits until its shards are followed. Rows and absences are cached for longer
// than any wait of these tests, so a change that is seen was invalidated.
func followedCluster(t testing.TB, config string) *cluster {
	t.Helper()
	c := own(t, func(o *localcluster.Options) {
		o.Config, o.NegativeTTL = patient+"verify_rate: 20\n"+config, 10*time.Minute
	})
	t.Logf("followed after %v", c.awaitFollowers(t, c.Sidecars...))
	return c
}

// What others change on the shards is seen through all sidecars, whatever they change and whatever happens to those who follow.
func TestChangesOfOthersAreSeen(t *testing.T) {
	t.Parallel()
	c := followedCluster(t, quickPhases)
	rig.Soak(t)
	b := newBystander(t, c)
	t.Run("one row at a time", func(t *testing.T) { b.oneAtATime(t, 200) })
	t.Run("insert and delete", func(t *testing.T) { b.insertsAndDeletes(t) })
	t.Run("one large transaction", func(t *testing.T) {
		b.largeTransaction(t)
	})
	t.Run("nothing stale was found meanwhile", func(t *testing.T) {
		for _, s := range c.Sidecars {
			if n := metric(t, s, "ringside_stale_reads_total"); n != 0 {
				t.Errorf("%s has found %v stale rows", s.Name, n)
			}
		}
	})
	t.Run("tracking clients", func(t *testing.T) { b.trackedRows(t) })
	t.Run("truncate", func(t *testing.T) { b.truncate(t) })
	t.Run("the slot is dropped", func(t *testing.T) { b.dropSlot(t) })
	t.Run("the follower is killed", func(t *testing.T) { b.killFollower(t) })
}

// oneAtATime returns how long an updated row is read as it was: the median and the 99th percentile.
func (b *bystander) oneAtATime(t testing.TB, updates int) (p50, p99 time.Duration) {
	var took []time.Duration
	before := b.c.counted(t, "ringside_cdc_invalidations_total")
	for i := range updates {
		id := 1000 + i
		key := fmt.Sprintf("user:%d", id)
		conn := b.of(t, key)
		for _, r := range b.readers {
			r.do(t, "GET", key)
		}
		execute(t, conn, "update users set visits = $2 where id = $1", id, 100_000+i)
		committed := time.Now()
		b.readers[i%len(b.readers)].awaitReply(t, strconv.Itoa(100_000+i), "HGET", key, "visits")
		took = append(took, time.Since(committed))
		b.sees(t, query(t, conn, userJSON, id), key)
	}
	slices.Sort(took)
	p50, p99 = took[len(took)/2], took[len(took)*99/100]
	t.Logf("from commit to the first fresh read: p50 %v, p99 %v, longest %v", p50, p99, took[len(took)-1])
	rig.Await(t, "the followers have invalidated each row", func() bool {
		return b.c.counted(t, "ringside_cdc_invalidations_total")-before >= updates
	})
	return p50, p99
}

// insertsAndDeletes checks that an INSERT voids a cached absence, and returns the median of how long that takes.
func (b *bystander) insertsAndDeletes(t testing.TB) time.Duration {
	var all []time.Duration
	for i := range 20 {
		id := 700_000 + i
		key := fmt.Sprintf("user:%d", id)
		conn := b.of(t, key)
		for _, r := range b.readers {
			r.want(t, "(nil)", "GET", key)
		}
		execute(t, conn, "insert into users (id, name) values ($1, 'by hand')", id)
		all = append(all, b.sees(t, query(t, conn, userJSON, id), key))
		execute(t, conn, "delete from users where id = $1", id)
		b.sees(t, "(nil)", key)
	}
	slices.Sort(all)
	t.Logf("rows that were inserted are seen within %v", all[len(all)-1])
	return all[len(all)/2]
}

// largeTransaction updates every user of each shard four times, in one transaction each.
func (b *bystander) largeTransaction(t testing.TB) {
	b.readAll(t)
	for name, conn := range b.conns {
		execute(t, conn, "begin")
		for range 4 {
			execute(t, conn, "update users set visits = visits + 1")
		}
		execute(t, conn, "commit")
		t.Logf("%s: %s rows updated four times in one transaction", name, query(t, conn, "select count(*)::text from users"))
	}
	t.Logf("all is fresh after %v", b.allFresh(t))
}

// readAll caches every user.
func (b *bystander) readAll(t testing.TB) {
	t.Helper()
	for at := 1; at <= rows; at += 500 {
		args := []string{"MGET"}
		for id := at; id < at+500; id++ {
			args = append(args, fmt.Sprintf("user:%d", id))
		}
		b.readers[at/500%len(b.readers)].do(t, args...)
	}
}

// allFresh waits until every user is read as it is on its shard.
func (b *bystander) allFresh(t testing.TB) time.Duration {
	t.Helper()
	want := map[string]string{}
	begun := time.Now()
	for _, conn := range b.conns {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		all, err := conn.Query(ctx, "select id::text, row_to_json(u)::text from users u")
		if err != nil {
			t.Fatal(err)
		}
		var id, text string
		if _, err = pgx.ForEachRow(all, []any{&id, &text}, func() error {
			want["user:"+id] = text
			return nil
		}); err != nil {
			t.Fatal(err)
		}
		cancel()
	}
	keys := make([]string, 0, len(want))
	for key := range want {
		keys = append(keys, key)
	}
	slices.Sort(keys)
	for _, r := range b.readers {
		for part := range slices.Chunk(keys, 500) {
			rig.Await(t, "all users are read as they are on the shards", func() bool {
				got, err := r.ask(append([]string{"MGET"}, part...))
				if err != nil {
					t.Fatal(err)
				}
				for i, v := range got[0].Elems {
					if show(v) != want[part[i]] {
						return false
					}
				}
				return true
			})
		}
	}
	return time.Since(begun)
}

func (b *bystander) truncate(t testing.TB) {
	const key = "order:tenant1:7"
	conn := b.of(t, key)
	want := query(t, conn, "select row_to_json(o)::text from orders o where tenant = 'tenant1' and id = 7")
	for range 2 {
		for _, r := range b.readers {
			r.want(t, want, "GET", key)
		}
	}
	execute(t, conn, "truncate orders")
	t.Logf("a truncated table is seen after %v", b.sees(t, "(nil)", key))
}

// dropSlot: what is changed while nobody follows is seen too, since what was cached does not count any more.
func (b *bystander) dropSlot(t testing.TB) {
	b.readAll(t)
	b.c.awaitFollowers(t, b.c.Sidecars...)
	signalAll := func(signal syscall.Signal) {
		for _, s := range b.c.Sidecars {
			rig.Must(t, s.Signal(signal))
		}
	}
	for name, conn := range b.conns {
		const slots = " from pg_replication_slots where database = current_database()"
		signalAll(syscall.SIGSTOP) // or a sidecar could take the slot again before it is dropped
		execute(t, conn, "select pg_terminate_backend(active_pid)"+slots)
		rig.Await(t, "the slot of "+name+" is free", func() bool {
			return query(t, conn, "select bool_or(active)::text"+slots) == "false"
		})
		execute(t, conn, "select pg_drop_replication_slot(slot_name)"+slots)
		signalAll(syscall.SIGCONT)
		execute(t, conn, "update users set visits = visits + 1000")
	}
	t.Logf("all is fresh after %v", b.allFresh(t))
	b.c.awaitFollowers(t, b.c.Sidecars...)
	const key = "user:77"
	conn := b.of(t, key)
	execute(t, conn, "update users set visits = -1 where id = 77")
	b.sees(t, query(t, conn, userJSON, 77), key)
}

// killFollower returns how long after the kill a change was seen, and another sidecar had caught up with the log.
func (b *bystander) killFollower(t testing.TB) (fresh, followed time.Duration) {
	const key = "user:78"
	shard := lookup(t, b.c.Sidecars[0], key).Shard
	var dead, heir *rig.Sidecar
	reader := -1
	rig.Await(t, "one of the sidecars follows "+shard, func() bool {
		for i, s := range b.c.Sidecars {
			if following(s)[shard].State == "active" {
				dead, heir, reader = s, b.c.Sidecars[1-i], 1-i
			}
		}
		return dead != nil
	})
	if err := dead.Kill(); err != nil {
		t.Fatal(err)
	}
	killed := time.Now()
	b.readers[reader].do(t, "GET", key)
	conn := b.conns[shard]
	execute(t, conn, "update users set visits = -2 where id = 78")
	want := query(t, conn, userJSON, 78)
	b.readers[reader].awaitReply(t, want, "GET", key)
	fresh = time.Since(killed)
	rig.Await(t, "the other sidecar follows", func() bool {
		f := following(heir)[shard]
		return f.State == "active" && f.LagMS != nil && !f.Degraded
	})
	followed = time.Since(killed)
	t.Logf("a change made right after the kill is seen after %v; another sidecar follows within %v", fresh, followed)
	return fresh, followed
}

// metric is the value of a counter or gauge without labels. Unlike Sidecar.Metric, it tells 0 from a missing metric.
func metric(t testing.TB, s *rig.Sidecar, name string) float64 {
	t.Helper()
	if !strings.Contains(s.Page("/metrics"), "\n"+name+" ") {
		t.Fatalf("%s has no metric %s", s.Name, name)
	}
	return s.Metric(name)
}
