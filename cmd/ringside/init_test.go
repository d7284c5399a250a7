package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"ringside/internal/local/childproc"
	"ringside/internal/local/realpg"
	"ringside/internal/local/twemproxy"
	"ringside/internal/rig"
	"ringside/sidecar/config"
)

// proposed runs init with free ports, and saves its output. It returns the sidecar that the file describes, not
// started.
func proposed(t *testing.T, env map[string]string, args ...string) (s *served, path string, got result) {
	t.Helper()
	s = &served{admin: freeAddr(t), redis: freeAddr(t), env: env}
	got = ringside(t, env, slices.Concat([]string{"init"}, args, s.listenFlags())...)
	path = filepath.Join(t.TempDir(), "ringside.yaml")
	if err := os.WriteFile(path, []byte(got.stdout), 0o600); err != nil || got.code != 0 {
		t.Fatalf("%v: %v", err, got)
	}
	return s, path, got
}

func (s *served) listenFlags() []string {
	return []string{"--listen", s.redis, "--admin", s.admin, "--gossip", "127.0.0.1:0"}
}

// wantSaid wants each phrase in a text, wherever its comments are wrapped.
func wantSaid(t *testing.T, text string, phrases ...string) {
	t.Helper()
	joined := regexp.MustCompile(`\n *#? *`).ReplaceAllString(text, " ")
	for _, phrase := range phrases {
		if !strings.Contains(joined, phrase) {
			t.Errorf("%q is missing in:\n%s", phrase, text)
		}
	}
}

// tap passes connections on to a server. sent waits for their end, and returns what the client of each has sent.
func tap(t *testing.T, server string) (addr string, sent func() []string) {
	t.Helper()
	var open sync.WaitGroup
	var mu sync.Mutex
	var streams []string
	record := func(dst io.Writer, src io.Reader) error {
		open.Add(1)
		defer open.Done()
		var stream strings.Builder
		_, err := io.Copy(io.MultiWriter(&stream, dst), src)
		mu.Lock()
		defer mu.Unlock()
		streams = append(streams, stream.String())
		return err
	}
	relay := rig.NewRelay(t, server, func() (toServer, toClient rig.Copier) { return record, nil })
	return relay.Addr(), func() []string {
		open.Wait()
		return streams
	}
}

const applicationSchema = `
create table film (film_id serial primary key, title text);
create table customer (id bigint primary key);
create table film_actor (film_id int, actor_id smallint, primary key (actor_id, film_id));
create domain email as varchar(80);
create table "Accounts" ("Mail" email primary key);
create schema billing;
create table billing.invoice (id uuid primary key);
create table event (id int, region text, primary key (id, region)) partition by list (region);
create table event_rest partition of event default;
create table coupon (code text not null unique);
alter table coupon replica identity using index coupon_code_key;
create view films as select * from film;
create table of_extension (id int primary key);

create table payment (id int, paid timestamptz, primary key (id, paid));
create table audit (line text);
create table optional (id int unique);
create table "order items" (id int primary key);
create table tag (name text not null unique);
create unlogged table scratch (id int primary key);
create table secret (id int primary key);
alter table secret enable row level security, force row level security;
insert into film (title) values ('Alien');
insert into film_actor values (1, 2);
insert into customer values (42)`

// othersSchema is what a superuser has added. %s is the application's role.
const othersSchema = `
alter table of_extension owner to postgres;
alter extension plpgsql add table of_extension;
create table private (id int primary key);
create table lent (id int primary key);
grant select on lent to %s`

func TestInitForADatabase(t *testing.T) {
	t.Parallel()
	pg := rig.OwnPostgres(t, map[string]string{"autovacuum": "off", "max_slot_wal_keep_size": "1GB"})
	db := pg.OwnedDatabase(t, realpg.OwnedOptions{Replication: true})
	runSQL(t, db.DSN, applicationSchema)
	runSQL(t, db.SuperuserDSN, fmt.Sprintf(othersSchema, db.Owner))
	existing := rig.Redis(t).Addr()
	commandIn(t, existing, 0, "MSET", "customer:42", "cached by the application", "a", "1", "b", "2")
	commandIn(t, existing, 3, "SET", "c", "3")

	t.Run("changes nothing", func(t *testing.T) {
		const nextTransaction = `select pg_snapshot_xmax(pg_current_snapshot())`
		before := runSQL(t, db.DSN, nextTransaction)
		commandIn(t, existing, 0, "CONFIG", "RESETSTAT")
		server := fmt.Sprintf("127.0.0.1:%d", pg.Port())
		addr, sent := tap(t, server)
		proposed(t, nil, "--redis", existing, "--postgres", "postgres://"+db.Owner+"@"+addr+"/"+db.Name+"?sslmode=disable")
		sessions := sent()
		for _, session := range sessions {
			onlyConnects := strings.Contains(session, "replication\x00database") && !strings.Contains(session, "SLOT")
			if !onlyConnects && !strings.Contains(session, "default_transaction_read_only") {
				t.Errorf("a session may write: %q", session)
			}
		}
		if after := runSQL(t, db.DSN, nextTransaction); after != before || len(sessions) != 2 {
			t.Errorf("%d sessions; the next transaction was %s and is %s", len(sessions), before, after)
		}
		stats := commandIn(t, existing, 0, "INFO", "commandstats")
		writes := strings.Fields(strings.Trim(commandIn(t, existing, 0, "ACL", "CAT", "write"), "[]"))
		if !strings.Contains(stats, "cmdstat_scan:") || !slices.Contains(writes, "set") ||
			slices.ContainsFunc(writes, func(name string) bool { return strings.Contains(stats, "cmdstat_"+name+":") }) {
			t.Errorf("the commands that Redis got:\n%s", stats)
		}
	})

	t.Run("without the right to replicate", func(t *testing.T) {
		runSQL(t, db.SuperuserDSN, "grant "+db.Owner+" to "+db.Other)
		_, path, got := proposed(t, nil, "--redis", existing, "--postgres", db.OtherDSN)
		cure := "alter role " + db.Other
		wantSaid(t, got.stdout, cure, "invalidation: off", "raise each ttl", `- { name: tag, pattern: "tag:{name}"`)
		wantSaid(t, got.stderr, cure)
		wantAccepted(t, nil, path)

		runSQL(t, db.SuperuserDSN, "alter role "+db.Other+" set default_transaction_read_only = on")
		wantSaid(t, ringside(t, nil, "init", "--redis", existing, "--postgres", db.OtherDSN).stderr, "give the DSN of the primary")
	})

	flags := []string{"--postgres", db.DSN}
	for table := range strings.FieldsSeq("Accounts coupon customer event public.film film_actor billing.invoice") {
		flags = append(flags, "--keyspace", table)
	}
	s, path, got := proposed(t, nil, append(flags, "--redis", "redis://"+existing+"/3")...)
	cfg, err := config.Load(path, func(string) string { return "" })
	if err != nil {
		t.Fatal(err)
	}
	// The helpers below do not log in.
	withoutPassword := regexp.MustCompile(`(?m)^  password: .*$`).ReplaceAllString(got.stdout, "")
	rig.Must(t, os.WriteFile(path, []byte(withoutPassword), 0o600))
	var keyspaces []string
	for _, k := range cfg.Keyspaces {
		keyspaces = append(keyspaces, fmt.Sprint(k.Table, " ", k.Pattern, " ", k.Sharded))
	}
	if want := []string{
		"Accounts accounts:{Mail} false", "coupon coupon:{code} false", "customer row:customer:{id:int} false",
		"event event:{id:int}:{region} false",
		"film film:{film_id:int} false", "film_actor film_actor:{actor_id:int}:{film_id:int} false",
		"billing.invoice billing.invoice:{id:uuid} false",
	}; !slices.Equal(keyspaces, want) {
		t.Errorf("the keyspaces are %q", keyspaces)
	}
	wantSaid(t, got.stdout, "DEL DELETES THE ROW", `1 key beginning with "customer:"`, `pattern: "row:customer:{id:int}"`,
		"payment: key column paid is timestamp with time zone", "audit: it has no primary key",
		"optional: key column id: it is part of the key and must be NOT NULL", "order items: the names of a table",
		"private: the role of the dsn may not select", "has no replica identity", "is unlogged", "row security may hide rows",
		`only the table's owner can publish it: alter table `, "plain_keys: keep")
	wantSaid(t, got.stderr, `the keys of table customer begin with "row:customer:"`, "keeps its database number",
		"ringside doctor -c", "4 keys (3 in database 0)", "Save the output as ringside.yaml")
	if unlisted := regexp.MustCompile(`event_rest|films|of_extension`).FindString(got.stdout); unlisted != "" {
		t.Errorf("%s is listed:\n%s", unlisted, got.stdout)
	}
	wantAccepted(t, nil, path)

	s.start(t, path)
	const script = "return redis.call('GET', KEYS[1]) .. redis.call('GET', KEYS[2])"
	if got := commandIn(t, s.redis, 0, "EVAL", script, 2, "a", "b") + commandIn(t, s.redis, 3, "GET", "c") +
		commandIn(t, s.redis, 0, "MGET", "customer:42", "film_actor:2:1"); got !=
		`123[cached by the application {"film_id":1,"actor_id":2}]` {
		t.Errorf("the existing keys and a row: %s", got)
	}
	commandIn(t, s.redis, 0, "DEL", "customer:42")
	if rows := runSQL(t, db.DSN, "select count(*) from customer"); rows != "1" {
		t.Error("the application's DEL has deleted a row")
	}
	if title := commandIn(t, s.redis, 0, "HGET", "film:1", "title"); title != "Alien" {
		t.Errorf("the title is %s", title)
	}
	runSQL(t, db.DSN, "update film set title = 'Aliens'")
	rig.Await(t, "the change is seen", func() bool { return commandIn(t, s.redis, 0, "HGET", "film:1", "title") == "Aliens" })
	rig.Await(t, "all is well", func() bool { return ringside(t, nil, "status", "--admin", s.admin).code == 0 })

	_, _, again := proposed(t, nil, append(flags, "--redis", existing)...)
	wantSaid(t, again.stderr, "holds the catalog of a ringside cluster already", "16 tables, 7 of them")
	refused := ringside(t, nil, slices.Concat([]string{"serve", "--redis", existing, "--data-dir", t.TempDir()}, s.listenFlags())...)
	wantSaid(t, refused.stderr, "belongs to another ringside cluster")
}

// wantAccepted runs the commands that check a file.
func wantAccepted(t *testing.T, env map[string]string, path string) {
	t.Helper()
	for _, args := range [][]string{{"check-config", path}, {"doctor", "-c", path}} {
		if got := ringside(t, env, args...); got.code != 0 {
			t.Errorf("%s: %v", args[0], got)
		}
	}
}

func TestInitRefusesServersThatDoNotFit(t *testing.T) {
	t.Parallel()
	guarded := rig.Redis(t, "--requirepass", "zq7right")
	_, busPort, _ := net.SplitHostPort(freeAddr(t))
	clustered := rig.Redis(t, "--cluster-enabled", "yes", "--cluster-port", busPort).Addr()
	replica := rig.Redis(t, "--replicaof", "127.0.0.1", strconv.Itoa(guarded.Port())).Addr()
	sentinel, file := freeAddr(t), filepath.Join(t.TempDir(), "sentinel.conf")
	if err := os.WriteFile(file, []byte("bind "+strings.Replace(sentinel, ":", "\nport ", 1)+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	p, err := childproc.Start(childproc.Options{Path: "redis-server", Args: []string{file, "--sentinel"}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = p.Kill() })
	rig.Await(t, "the sentinel listens", func() bool { return strings.Contains(p.Output(), "Sentinel ID") })

	right := "redis://:zq7right@" + guarded.Addr()
	for flags, want := range map[string]string{
		guarded.Addr():                        "it wants a password",
		"redis://:zq7wrong@" + guarded.Addr(): "the user or the password is wrong",
		clustered:                             "runs in cluster mode",
		replica:                               "is a replica",
		sentinel:                              "is a sentinel",
		"redis://:zq7@" + freeAddr(t):         "cannot be reached",
		right + " --redis " + strings.Replace(right, "127.0.0.1", "localhost", 1): "lead to the same Redis server",
	} {
		s := &served{admin: freeAddr(t), redis: freeAddr(t)}
		for _, command := range []string{"init", "serve"} {
			got := ringside(t, nil, slices.Concat([]string{command, "--data-dir", t.TempDir(), "--redis"},
				strings.Fields(flags), s.listenFlags())...)
			if got.code != 1 || got.stdout != "" || strings.Count(got.stderr, "\n") != 1 ||
				!strings.Contains(got.stderr, want) || strings.Contains(got.stderr, "zq7") {
				t.Errorf("%s --redis %s: %v\nwant %s", command, flags, got, want)
			}
		}
	}
	got := ringside(t, nil, "init", "--redis", right, "--postgres", "postgres://app:zq7@"+freeAddr(t)+"/app")
	if got.code != 1 || strings.Count(got.stderr, "\n") != 1 || strings.Contains(got.stderr, "zq7") ||
		!strings.Contains(got.stderr, "connection refused") {
		t.Errorf("without PostgreSQL: %v", got)
	}

	proposed(t, map[string]string{"REDIS_URL": right}, "--redis", "env:REDIS_URL")
	s, path, got := proposed(t, nil, "--redis", right)
	wantSaid(t, got.stderr, "export RINGSIDE_CACHE_PASSWORD=")
	s.env = map[string]string{"RINGSIDE_CACHE_PASSWORD": "zq7right"}
	wantAccepted(t, s.env, path)
	s.start(t, path)
	client := dialLines(t, "tcp", s.redis)
	if reply := client.do("GET a"); !strings.HasPrefix(reply, "-NOAUTH") {
		t.Errorf("GET without the server's password gives %s", reply)
	}
	if reply := client.do("AUTH zq7right") + client.do("SET a 1"); reply != "+OK+OK" || strings.Contains(got.String(), "zq7") {
		t.Errorf("SET gives %s after %v", reply, got)
	}
}

func TestInitFromTwemproxy(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	dir := t.TempDir()
	servers := []string{rig.Redis(t).Addr(), rig.Redis(t).Addr(), rig.Redis(t).Addr()}
	old, err := twemproxy.Start(context.Background(), twemproxy.Options{Servers: servers, Dir: dir, Hash: "fnv1a_64"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = old.Stop(syscall.SIGINT, time.Minute) })
	mget, want := []any{"MGET"}, []string{}
	client := dialLines(t, "tcp", old.Addr)
	for i := range 300 {
		key := fmt.Sprintf("%d:key", i)
		if got := client.do(fmt.Sprintf("*3\r\n$3\r\nSET\r\n$%d\r\n%s\r\n$%[1]d\r\n%s", len(key), key)); got != "+OK" {
			t.Fatalf("SET through twemproxy: %s", got)
		}
		mget, want = append(mget, key), append(want, key)
	}
	files, _ := filepath.Glob(filepath.Join(dir, "*.yml"))

	s, path, got := proposed(t, map[string]string{"RINGSIDE_TOKEN": "token"}, "--from-twemproxy", files[0])
	wantSaid(t, got.stdout, "twemproxy:", "hash: fnv1a_64", "plain_keys: keep", `token: "${RINGSIDE_TOKEN}"`)
	wantSaid(t, got.stderr, "3 Redis servers with 300 keys", "no counterpart: backlog, preconnect",
		"ringside cache adopt -c ringside.yaml")
	s.start(t, path)
	if got := commandIn(t, s.redis, 0, mget...); got != fmt.Sprint(want) {
		t.Errorf("the keys before their adoption: %s", got)
	}
	_ = old.Stop(syscall.SIGINT, time.Minute) // its exit status is that of the signal
	s.expect(t, "cache adopt", 0, "…", "…")
	if got := commandIn(t, s.redis, 0, mget...); got != fmt.Sprint(want) {
		t.Errorf("the keys after their adoption: %s", got)
	}
	wantAccepted(t, s.env, path)
}
