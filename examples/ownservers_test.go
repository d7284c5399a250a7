package examples

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"ringside/internal/realpg"
	"ringside/internal/realredis"
)

// application is a schema that was not written for ringside: not every table fits a keyspace.
const application = `
create type rating as enum ('G', 'PG');
create table film (film_id serial primary key, title text not null, rating rating, features text[]);
create table customer (customer_id serial primary key, first_name text not null, favorite integer references film);
create table payment (customer_id integer references customer, amount numeric, paid date) partition by range (paid);
create table payment_rest partition of payment default;
create view customer_list as select * from customer;
insert into film (title, rating, features) values ('ACADEMY DINOSAUR', 'PG', '{Trailers}');
insert into customer (first_name, favorite) values ('MARY', 1), ('PATRICIA', null);
insert into payment values (1, 2.99, '2026-01-01');`

// ownServers are what a user has before ringside: a Redis with keys, and a database with PostgreSQL's default
// wal_level whose owner has no other right.
type ownServers struct {
	redis    *redis.Client
	database realpg.Owned
	pgDump   string
}

func startOwnServers(t *testing.T) ownServers {
	t.Helper()
	postgres := realpg.Alone(t, map[string]string{"wal_level": "replica"})
	s := ownServers{
		redis:    redis.NewClient(&redis.Options{Addr: realredis.T(t).Addr()}),
		database: postgres.OwnedDatabase(t, realpg.OwnedOptions{}),
		pgDump:   postgres.Program(t, "pg_dump"),
	}
	t.Cleanup(func() { _ = s.redis.Close() }) // nothing is left to send
	run(t, ".", nil, postgres.Program(t, "psql"), "--no-psqlrc", "--command", application, s.database.DSN)
	for _, command := range [][]any{
		{"set", "session:1", "a", "ex", 86400}, {"rpush", "queue", "a", "b"}, {"hset", "settings", "theme", "dark"},
	} {
		if err := s.redis.Do(t.Context(), command...).Err(); err != nil {
			t.Fatal(err)
		}
	}
	return s
}

// dump is all that pg_dump sees of the database, without the random key that recent versions add.
func (s ownServers) dump(t *testing.T) string {
	t.Helper()
	dump := run(t, ".", nil, s.pgDump, "--create", s.database.SuperuserDSN)
	return regexp.MustCompile(`(?m)^\\(un)?restrict .*$`).ReplaceAllString(dump, "")
}

// keys lists each key with its expiry time and its value, sorted.
func (s ownServers) keys(t *testing.T) []string {
	t.Helper()
	const script = `local all = redis.call('keys', '*')
for i, key in ipairs(all) do all[i] = key .. ' ' .. redis.call('expiretime', key) .. ' ' .. redis.call('dump', key) end
return all`
	keys, err := s.redis.Eval(t.Context(), script, nil).StringSlice()
	if err != nil {
		t.Fatal(err)
	}
	slices.Sort(keys)
	return keys
}

// caches reports whether Redis holds a copy of a row with this text.
func (s ownServers) caches(t *testing.T, text string) bool {
	t.Helper()
	for _, key := range s.redis.Keys(t.Context(), "*").Val() {
		if strings.Contains(s.redis.Get(t.Context(), key).Val(), text) {
			return true
		}
	}
	return false
}
