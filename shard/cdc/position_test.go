package cdc

import (
	"slices"
	"testing"

	"ringside/internal/rig"
)

// I3: a slot that somebody has advanced causes one flush. A restart causes none, whether the database is idle or not.
func TestSlotAdvancedBeyondTheReader(t *testing.T) {
	b := newBed(t)
	var s sink
	const ofSlot = " from pg_replication_slots where slot_name = $1"
	slot := SlotName(b.name)
	readAndStop := func(meanwhile func(), wantFlushes ...string) {
		t.Helper()
		f, stop := b.follow(quick(), &s)
		b.awaitRole(f, Active)
		meanwhile()
		stop()
		rig.Await(t, "the slot is free", func() bool { return b.text("select active"+ofSlot, slot) == "false" })
		if got := s.flushes(); !slices.Equal(got, wantFlushes) {
			t.Fatalf("flushed %q, want %q", got, wantFlushes)
		}
	}
	idle := func() {}
	write := func() { b.probe(&s) }

	readAndStop(write)
	readAndStop(idle)
	readAndStop(write)

	b.exec("insert into users values (1, 'missed', '')")
	b.exec("select pg_replication_slot_advance(slot_name, pg_current_wal_lsn())"+ofSlot, slot)
	readAndStop(idle, "")
	readAndStop(write, "")

	// A released build confirms more to the slot than it stores, and has missed nothing.
	b.exec("update ringside.cdc set lsn = lsn - 1, keyspaces = array_remove(keyspaces, $1)", storesFirstMark)
	readAndStop(idle, "")
	readAndStop(write, "")

	b.exec("update ringside.cdc set lsn = lsn - 1")
	readAndStop(idle, "", "")
}
