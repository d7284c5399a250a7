package cdc

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
)

func ownsOurs(topology []byte) error {
	if string(topology) != "ours" {
		return errors.New("not ours")
	}
	return nil
}

// slots lists the replication slots of the bed's database.
func (b *bed) slots() string {
	return b.text(`select string_agg(slot_name, ' ') from pg_replication_slots where database = current_database()`)
}

// Promise P9: nothing is published and no slot is made in the database of another cluster.
func TestForeignShardIsNotFollowed(t *testing.T) {
	t.Parallel()
	b := newBed(t)
	b.exec(`update ringside.view set topology = 'theirs'`)
	s := &sink{owns: ownsOurs}
	f, _ := b.follow(quick(), s)
	if state := b.awaitRole(f, Down); !strings.Contains(state.Reason, "another cluster: not ours") {
		t.Errorf("%+v", state)
	}
	if slots, published := b.slots(), b.text(`select count(*) from pg_publication`); slots != "" || published != "0" {
		t.Errorf("slots %q, %s publications", slots, published)
	}
	b.exec(`update ringside.view set topology = 'ours'`)
	b.awaitRole(f, Active)
	b.probe(s)
}

func TestOnlyOurOwnSlotIsDropped(t *testing.T) {
	t.Parallel()
	b := newBed(t)
	b.exec(`select pg_create_logical_replication_slot($1, 'pgoutput')`, SlotName(b.name))
	log := slog.New(slog.NewTextHandler(t.Output(), nil))
	f := newFollower(Shard{Name: b.name, DSN: b.dsn}, quick().WithDefaults(), Deps{Owns: ownsOurs}, nil, log)
	for _, c := range []struct{ topology, left string }{{"theirs", SlotName(b.name)}, {"ours", ""}} {
		b.exec(`update ringside.view set topology = $1`, []byte(c.topology))
		f.leave(t.Context(), true)
		if got := b.slots(); got != c.left {
			t.Errorf("the database is %s: slots %q are left", c.topology, got)
		}
	}
}

func TestSessionOfABlankDatabaseFollowsNothing(t *testing.T) {
	t.Parallel()
	b := newBed(t)
	b.exec(`delete from ringside.view`)
	log := slog.New(slog.DiscardHandler)
	f := newFollower(Shard{Name: b.name, DSN: b.dsn}, quick().WithDefaults(), Deps{Owns: ownsOurs}, nil, log)
	site, err := f.openOwned(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer site.close()
	b.exec(`insert into ringside.view (shard, epoch, phase, topology) values ($1, 1, 3, 'theirs')`, b.name)
	if _, err := site.look(t.Context()); !errors.Is(err, errNotInstalled) {
		t.Errorf("look: %v", err)
	}
}
