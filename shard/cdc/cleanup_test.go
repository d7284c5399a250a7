package cdc

import (
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"ringside/internal/rig"
	"ringside/shard/keyspace"
)

func (b *bed) awaitNothingLeft() {
	b.t.Helper()
	rig.Await(b.t, "slot and publication are gone", func() bool {
		return b.slots() == "" && b.text("select count(*) from pg_publication") == "0"
	})
}

func TestNothingIsLeftWhereNoSidecarFollows(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*Config){
		"invalidation is off": func(c *Config) { c.NoLog = true },
		"no keyspace is left": func(c *Config) { c.Keyspaces = []*keyspace.Keyspace{} },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b, _ := ownedBed(t, rig.Postgres(t), "")
			cfg := quick()
			cfg.Sidecar = "passive"
			change(&cfg)
			passive, _ := b.follow(cfg, &sink{})
			var s sink
			f, stop := b.follow(quick(), &s)
			b.awaitRole(f, Active)
			b.probe(&s)
			if len(passive.State()) > 0 || passive.Degraded(b.name) {
				t.Errorf("the passive sidecar shows %+v", passive.State())
			}
			stop()
			b.awaitNothingLeft()

			f, _ = b.follow(quick(), &s)
			b.awaitRole(f, Active)
			if !slices.Contains(s.flushes(), "") {
				t.Errorf("flushed %q, though changes may have been missed", s.flushes())
			}
			if err := passive.Apply(nil); err != nil {
				t.Fatal(err)
			}
			if err := f.Apply(nil); err != nil {
				t.Fatal(err)
			}
			b.awaitNothingLeft()
		})
	}
}

func TestASwitchoverLeavesNoSlotOnTheFormerPrimary(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	first := rig.OwnPostgres(t, nil)
	b, admin := ownedBed(t, first, "")
	second := first.Standby(t)
	var s sink
	f, _ := withStandby(b, first, second).follow(quick(), &s)
	b.awaitRole(f, Active)
	signal := filepath.Join(admin.text("select current_setting('data_directory')"), "standby.signal")
	admin.exec("alter system set primary_conninfo = '" + second.AdminDSN() + "'")
	promoted := admin.on(first, second)
	rig.Await(t, "the standby has all", func() bool { return promoted.text("select slot from ringside.cdc") != "" })
	if err := os.WriteFile(signal, nil, 0o666); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(signal, 0o666); err != nil { // the server may run under another account
		t.Fatal(err)
	}
	if err := first.Kill(); err != nil {
		t.Fatal(err)
	}
	if err := first.Restart(t.Context()); err != nil {
		t.Fatal(err)
	}
	former := b.on(first, first)
	if former.slots() == "" {
		t.Fatal("the former primary has no slot: the test shows nothing")
	}
	promoted.exec("select pg_promote()")
	rig.Await(t, "the former primary has no slot", func() bool { return former.slots() == "" })
	rig.Await(t, "all is flushed", func() bool { return slices.Contains(s.flushes(), "") })
	b.on(first, second).probe(&s)
	if err := first.Kill(); err != nil { // a standby cannot drop the test's database
		t.Error(err)
	}
}

// Two clusters without an id have a shard of one name on one server.
func TestTheSlotOfAnotherDatabaseIsNamed(t *testing.T) {
	t.Parallel()
	one, _ := ownedBed(t, rig.Postgres(t), "")
	other, _ := ownedBed(t, rig.Postgres(t), "")
	other.name = one.name
	other.exec(`update ringside.view set shard = $1`, other.name)
	var s sink
	f, _ := one.follow(quick(), &s)
	one.awaitRole(f, Active)
	g, _ := other.follow(quick(), &sink{})
	state := other.awaitRole(g, Off)
	if !strings.Contains(state.Reason, `database "`+one.name) || state.Advice == "" || state.Degraded || state.Slot != "" {
		t.Errorf("%+v", state)
	}
	one.probe(&s)
}

// A shard is removed whose dsn leads to the database of another.
func TestAnotherShardKeepsItsPublication(t *testing.T) {
	t.Parallel()
	b, _ := ownedBed(t, rig.Postgres(t), "")
	b.script("create publication " + Publication)
	log := slog.New(slog.NewTextHandler(t.Output(), nil))
	for _, c := range [][2]string{{"another", "1"}, {b.name, "0"}} {
		newFollower(Shard{Name: c[0], DSN: b.dsn}, quick().WithDefaults(), Deps{}, nil, log).leave(t.Context(), true)
		if got := b.text("select count(*) from pg_publication"); got != c[1] {
			t.Errorf("%s publications after shard %s has left", got, c[0])
		}
	}
}
