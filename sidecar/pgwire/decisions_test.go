package pgwire

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/syntax"
	"ringside/ring"
	"ringside/shard"
	"ringside/sidecar/topology"
)

// shardMap returns a topology of the shards s1 and s2, in which s2 owns the vnodes of the given keys.
func shardMap(t *testing.T, onSecond ...string) *topology.Topology {
	t.Helper()
	first, err := topology.Bootstrap(
		[]topology.Cache{{Name: "c1", Addr: "127.0.0.1:1", Weight: 1}},
		[]topology.Shard{
			{Name: "s1", DSN: "postgres://127.0.0.1:1/a", Weight: 1, MaxConnections: 8},
			{Name: "s2", DSN: "postgres://127.0.0.1:1/b", Weight: 1, MaxConnections: 8},
		})
	if err != nil {
		t.Fatal(err)
	}
	owners := make([]uint16, ring.Vnodes)
	for _, key := range keysOf(onSecond...) {
		owners[key.Vnode] = 1
	}
	content := first.Content()
	content.ShardMap = topology.Each(owners)
	next, err := topology.New(content)
	if err != nil {
		t.Fatal(err)
	}
	return next
}

func keysOf(texts ...string) (keys []bind.Key) {
	for _, text := range texts {
		keys = append(keys, bind.Key{Text: []byte(text), Vnode: ring.Vnode([]byte(text))})
	}
	return keys
}

func TestPlace(t *testing.T) {
	whole, split := shardMap(t), shardMap(t, "b", "c")
	to := func(target plan.Target, keys ...string) plan.Route {
		return plan.Route{Target: target, Keys: keysOf(keys...)}
	}
	second, keyB := override{shard: "s2"}, override{key: []byte("b")}
	for _, c := range []struct {
		name          string
		topology      *topology.Topology
		route         plan.Route
		own, standing override
		shard         string
		check         check
		every         bool
		state         string
	}{
		{name: "catalogs", topology: split, route: to(plan.Anywhere)},
		{name: "home table", topology: split, route: to(plan.Home), shard: "s1", check: checkHome},
		{name: "keys of one shard", topology: split, route: to(plan.ByKey, "b", "c"), shard: "s2", check: checkKeys},
		{name: "keys of two shards", topology: split, route: to(plan.ByKey, "a", "b"), state: stateNotSupported},
		{name: "no key can match", topology: split, route: to(plan.ByKey)},
		{name: "all rows on one shard", topology: whole, route: to(plan.AllRows), shard: "s1", check: checkAll},
		{name: "all rows on two", topology: split, route: to(plan.AllRows), state: stateNotSupported},
		{name: "an unknown name may be a new view", topology: whole, shard: "s1", check: checkAll,
			route: plan.Route{Target: plan.Home, Unknown: true}},
		{name: "DDL", topology: whole, route: to(plan.EveryShard), shard: "s1", every: true},
		{name: "DDL on a named shard", topology: split, route: to(plan.EveryShard), own: second, shard: "s2"},
		{name: "DDL ignores a key", topology: split, route: to(plan.EveryShard), own: keyB, shard: "s1", every: true},
		{name: "a named key", topology: split, route: to(plan.AllRows), own: keyB, shard: "s2", check: checkKeys},
		{name: "a named key beats the connection's shard", topology: split, route: to(plan.AllRows), own: keyB,
			standing: override{shard: "s1"}, shard: "s2", check: checkKeys},
		{name: "the transaction's key", topology: split, route: to(plan.AllRows), standing: keyB, shard: "s2",
			check: checkKeys},
		{name: "a statement's key beats it", topology: split, route: to(plan.ByKey, "a"), standing: keyB, shard: "s1",
			check: checkKeys},
		{name: "a home table beats it", topology: split, route: to(plan.Home), standing: keyB, shard: "s1",
			check: checkHome},
		{name: "no such shard", topology: split, own: override{shard: "s9"}, state: stateUndefinedObject},
	} {
		p, err := place(c.topology, &c.route, c.own, c.standing)
		if stateOf(err) != c.state || p.shard != c.shard || p.check != c.check || p.every != c.every {
			t.Errorf("%s: got %+v, %v", c.name, p, err)
		}
	}
}

func TestClaimsAreLostWhenTheirKeysLeave(t *testing.T) {
	whole, movedB, movedC := shardMap(t), shardMap(t, "b"), shardMap(t, "c")
	var many []string
	for i := range maxClaims + 1 {
		many = append(many, strconv.Itoa(i))
	}
	for _, c := range []struct {
		name  string
		keys  []string
		all   bool
		shard string
		now   *topology.Topology
		lost  bool
	}{
		{name: "its key has moved", keys: []string{"a", "b"}, shard: "s1", now: movedB, lost: true},
		{name: "another key has", keys: []string{"a", "b"}, shard: "s1", now: movedC},
		{name: "redirected ahead of the map", keys: []string{"b"}, shard: "s2", now: movedC},
		{name: "all rows", all: true, shard: "s1", now: movedC, lost: true},
		{name: "too many to know", keys: many, shard: "s1", now: movedC, lost: true},
		{name: "too many, and nothing has moved", keys: many, shard: "s1", now: shardMap(t)},
	} {
		claimed := claims{all: c.all, since: whole}
		claimed.add(keysOf(c.keys...))
		if got := claimed.lost(c.now, c.shard); got != c.lost {
			t.Errorf("%s: lost is %v", c.name, got)
		}
	}
}

func TestRetryFollowsTheShardsAndThenPauses(t *testing.T) {
	moved := func(from, to string, byCheck bool) error {
		return &conflictError{shard: from, cause: &pgconn.PgError{Code: stateNotOwner, Detail: to}, byCheck: byCheck}
	}
	var r retry
	start := time.Now()
	for i, step := range []struct {
		err   error
		after time.Duration
		want  string
	}{
		{moved("s1", "s2", true), 0, "0s true s1>s2"},
		{moved("s2", "s3", true), 0, "0s true s1>s3"},
		{moved("s3", "s1", true), 0, "0s true s1>s1"},
		{moved("s1", "s2", true), 0, "2ms true >"},
		{moved("s1", "s2", false), 0, "4ms true >"}, // the guard's row need not be of the statement's key
		{moved("s1", "", true), 0, "8ms true >"},
		{&shard.StaleViewError{}, 0, "16ms true >"},
		{moved("s1", "s2", true), time.Second, "0s false >"},
	} {
		pause, again := r.next(step.err, start.Add(step.after), time.Second)
		if got := fmt.Sprintf("%v %v %s>%s", pause, again, r.from, r.to); got != step.want {
			t.Errorf("step %d: got %q, want %q", i, got, step.want)
		}
	}
}

func TestForClient(t *testing.T) {
	down := &shard.DownError{Shard: "s1"}
	for _, c := range []struct {
		err  error
		want string
	}{
		{&pgconn.PgError{Code: "23505"}, "23505"},
		{fmt.Errorf("at commit: %w", &pgconn.PgError{Code: "23503"}), "23503"},
		{&conflictError{cause: &pgconn.PgError{Code: stateFrozen}}, stateSerialization},
		{&shard.StaleViewError{}, stateSerialization},
		{fmt.Errorf("%w: %w", shard.ErrOutcomeUnknown, &shard.StaleViewError{}), stateOutcomeUnknown},
		{fmt.Errorf("%w: %w", shard.ErrOutcomeUnknown, down), stateOutcomeUnknown},
		{down, stateConnectionFailure},
		{shard.ErrOverloaded, stateNoSession},
		{&syntax.Error{Code: "54001"}, "54001"},
		{errors.New("cache server c1 is down"), stateSystemError},
	} {
		if got := forClient(c.err).Code; got != c.want {
			t.Errorf("%v: got %s, want %s", c.err, got, c.want)
		}
	}
}

func TestResetGoesBackToTheStartupValues(t *testing.T) {
	startup := map[string]string{"timezone": "UTC", "app.tenant": "a", "search_path": "app"}
	got := afterReset(map[string]string{"app.tenant": "", "search_path": "", "work_mem": "1"}, startup)
	want := map[string]string{"timezone": "UTC", "app.tenant": "a", "search_path": "", "work_mem": "1"}
	if !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestRevertingStatements(t *testing.T) {
	a, b := &statement{sql: []byte("a")}, &statement{sql: []byte("bb")}
	var s statements
	s.set("x", a)
	final := s.version()
	s.commit()
	s.set("", a)
	before := s.version()
	s.set("y", b)
	s.freeNamed()
	s.set("", b)
	s.revert(before)
	if names := slices.Collect(maps.Keys(s.named)); !slices.Equal(names, []string{"x"}) || s.unnamed != a || s.size != 2 {
		t.Errorf("after the revert: names %v, unnamed %s, size %d", names, s.unnamed.sql, s.size)
	}
	if s.revert(final - 1); s.get([]byte("x")) != a || s.unnamed != nil {
		t.Error("a revert has not stopped at the commit")
	}
}

func TestASessionDropsTheStatementsUsedLeastRecently(t *testing.T) {
	key := func(i int) statementKey { return keyOf([]byte(strconv.Itoa(i)), nil, "") }
	var s preparedSet
	for i := range maxPrepared {
		s.add(key(i), 1)
	}
	s.get(key(0))
	s.add(key(maxPrepared), 1)
	if s.get(key(0)) == nil || s.get(key(1)) != nil || len(s.unwanted) != 1 {
		t.Errorf("%d statements are to be closed, and not the oldest", len(s.unwanted))
	}
	if s.add(key(-1), maxPreparedText); len(s.byKey) != 1 {
		t.Errorf("%d statements are kept beside one that fills the memory", len(s.byKey)-1)
	}
}
