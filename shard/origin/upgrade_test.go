package origin

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"strings"
	"testing"

	"ringside/internal/rig"
	"ringside/shard"
	"ringside/shard/keyspace"
)

// A shard that an older ringside installed gets what is new, and keeps what it has.
func TestInstallUpgrades(t *testing.T) {
	f := newFixture(t, Config{}, usersTable)
	f.exec(`select ringside.attach('users', 'id')`)
	f.exec(`insert into users (id, name) values (1, 'kept')`)
	f.exec(`drop table ringside.cdc, ringside.owner_summary, ringside.owner_changed; drop trigger changed on ringside.owner`)
	f.exec(`update ringside.schema_version set version = 1`)
	for range 2 { // the second time there is nothing to do
		rig.Await(t, "nobody is in the way", func() bool { // autovacuum may be
			err := f.Install(t.Context(), "s1", at, nil, nil)
			if err != nil && !errors.Is(err, shard.ErrLocked) {
				t.Fatal(err)
			}
			return err == nil
		})
		for sql, want := range map[string]string{
			`select count(*)::text from ringside.cdc`:                "1",
			`select max(version)::text from ringside.schema_version`: fmt.Sprint(schemaVersion),
			`select count(*)::text from ringside.schema_version`:     "2",
			summarized:                                                   "<null>",
			`select epoch::text from ringside.view`:                      "7",
			`select count(*)::text from ringside.owner`:                  "65536",
			`select (ringside_vnode is not null)::text from users`:       "true",
			`select encode(topology, 'escape')::text from ringside.view`: "topology 7",
		} {
			if got := f.text(sql); got != want {
				t.Errorf("%s: %s, want %s", sql, got, want)
			}
		}
	}
}

// Guards P6: an upgrade is not queued behind a transaction that lasts, where all requests would be queued behind it.
func TestAnUpgradeStandsBackForALongTransaction(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{}, usersTable)
	f.pools["s1"].installed.Store(false)
	f.exec(`update ringside.schema_version set version = $1`, baseVersion-1)
	backup := rig.Connect(t, f.dsn)
	if _, err := backup.Exec(t.Context(), `begin; lock table ringside.view, ringside.owner, ringside.outbox in access share mode`); err != nil {
		t.Fatal(err)
	}
	err := f.Install(t.Context(), "s1", at, nil, nil)
	if who := fmt.Sprintf("process %d", backup.PgConn().PID()); !errors.Is(err, shard.ErrLocked) || !strings.Contains(err.Error(), who) || f.Installed("s1") {
		t.Errorf("got %v, want that it waits for %s", err, who)
	}

	// What is new since baseVersion needs no lock that a backup or a request has.
	f.exec(`update ringside.schema_version set version = $1`, baseVersion)
	if err := f.Install(t.Context(), "s1", at, nil, nil); err != nil || !f.Installed("s1") {
		t.Errorf("from version %d: %v", baseVersion, err)
	}
}

// A shard whose upgrade is held up, or not allowed, is read all the same, and answers for no row that is not its own.
func TestAShardIsReadBeforeItsUpgrade(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{}, usersTable, `insert into users values (1, 'a'), (2, 'b')`)
	f.exec(`drop table ringside.owner_summary, ringside.owner_changed; drop trigger changed on ringside.owner`)
	f.exec(`update ringside.schema_version set version = $1`, baseVersion)
	f.pools["s1"].installed.Store(false)
	ks := users(t)
	keys := []keyspace.Key{key(t, ks, "user:1"), key(t, ks, "user:2")}
	f.wantLoaded(keys, "owned", nil)
	f.setOwner(keys[0].ShardVnode, "moved")
	f.wantLoaded(keys, "moved", shard.ErrNotOwner)
	if err := f.Install(t.Context(), "s1", at, nil, nil); err != nil {
		t.Fatal(err)
	}
	f.wantLoaded(keys, "upgraded", shard.ErrNotOwner)
}

// Who changes these files must raise baseVersion, or no shard that is in use gets the change.
func TestTheBaseIsThatOfItsVersion(t *testing.T) {
	const version, sum = 9, 0xa2418625
	if got := crc32.ChecksumIEEE([]byte(schemaSQL + movesSQL)); got != sum || baseVersion != version {
		t.Errorf("schema.sql and moves.sql have the sum %#x at version %d: if more than a comment has changed, raise baseVersion and schemaVersion; then note both here", got, baseVersion)
	}
}

// Sidecars of the version before go on writing beside newer ones, but for vnodes of which they do not know all: they do not say the key.
func TestOlderSidecarsPassTheFence(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{})
	fence := func(vnode int, v shard.View) error {
		_, err := f.sql.Exec(context.Background(), `select ringside.fence($1, $2, $3)`, vnode, int64(v.Epoch), int(v.Phase))
		return err
	}
	const vnode = 4711
	if err := fence(vnode, at); err != nil {
		t.Errorf("owned: %v", err)
	}
	if err := fence(vnode, shard.View{Epoch: 6, Phase: shard.Done}); code(err) != codeStaleView {
		t.Errorf("at an old view: %v", err)
	}
	f.setOwner(vnode, "frozen")
	if err := fence(vnode, at); code(err) != codeFrozen {
		t.Errorf("frozen: %v", err)
	}
	f.setOwner(vnode, "owned")
	f.exec(`insert into ringside.override (shard_key, vnode, state, moved_to) values ('k', $1, 'moved', 's2')`, vnode)
	f.exec(`update ringside.owner set overrides = true where vnode = $1`, vnode)
	if err := fence(vnode, at); code(err) != codeNotOwner {
		t.Errorf("with an override: %v", err)
	}
}
