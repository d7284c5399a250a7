package pgpool

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// A new client session that finds no slot free may wait for one. While it waits it holds two advisory locks: the flag,
// which every probe tests, and its level, which is how many sessions its sidecar has already. A sidecar that finds the
// flag taken asks for the lowest level, and gives up sessions if it has more (claim.go). So no sidecar reads what the
// others hold, and nothing is sent while slots are free. The wait is one statement, whose locks end with it. So it
// outlives no paused sidecar, and the others see it through a transaction pooler too.

const (
	// LockClaim is the class of the flag, which is key 0. Builds up to 47d60c7 hold the flag for as long as they have
	// SQL clients, and divide the slots by claims, which are the other keys of the class.
	LockClaim = 0x52530006
	// lockLevel is the class of the levels.
	lockLevel = 0x52530023

	// The high byte of a claim's key names a field, and the rest is its value.
	claimWanted = 3 << 24
	claimOldest = 4<<24 | 1<<16

	// slotWait is how long a client session waits for a slot. Each sidecar with sessions probes within that time, and a
	// caller that needs the session's connect permit waits longer than that.
	slotWait = 750 * time.Millisecond
	slotPoll = 10 * time.Millisecond

	codeQueryCanceled = "57014"
)

// noDemandSQL is a boolean expression that is false while the flag is taken.
var noDemandSQL = fmt.Sprintf("pg_try_advisory_xact_lock_shared(%d, 0)", LockClaim)

// ownLocksSQL is the part of pg_locks that has the locks of two keys in this database.
const ownLocksSQL = `pg_catalog.pg_locks where locktype = 'advisory' and objsubid = 2 and granted and pid is not null
and database = (select oid from pg_catalog.pg_database where datname = current_database())`

// clientSlotSQL takes the highest free slot from $1 down to $2, and marks the session for owner $3. It returns the
// slot, or no row. If none is free it tries $4 more times, at level $5, and publishes a claim for older builds. It
// leaves the slots to a session that waits at one of the lower levels $6. It waits beside another one of its own level
// only with a connect permit ($7), and while the server has room. Each try depends on its round, or it would be
// evaluated once.
var clientSlotSQL = fmt.Sprintf(NoSlotYet+` with recursive try(round, slot) as (
	select 0, null::int
	union all
	select round + 1, (select n from pg_catalog.generate_series($1::int, $2::int, -1) n
		where case when n = $1::int or (select %[1]s + 0 * round) >= 0
			then pg_catalog.pg_try_advisory_xact_lock(%[2]d, n) end limit 1)
	from try where case
		when slot is not null or round > $4::int then false
		when exists (select from pg_catalog.unnest($6::int[]) n
			where case when pg_catalog.pg_try_advisory_lock_shared(%[4]d, n + 0 * round)
				then not pg_catalog.pg_advisory_unlock_shared(%[4]d, n) else true end) then false
		when round = 0 then true
		when pg_catalog.pg_try_advisory_xact_lock(%[4]d, $5::int) or $7::bool and %[1]s > 0 then pg_catalog.concat(
			pg_catalog.pg_try_advisory_xact_lock(%[5]d, 0),
			pg_catalog.pg_try_advisory_xact_lock_shared(%[5]d, %[6]d + $1::int),
			pg_catalog.pg_try_advisory_xact_lock_shared(%[5]d, %[7]d),
			pg_catalog.pg_sleep(%[8]f), pg_catalog.pg_stat_clear_snapshot()) <> '' end)
select slot, pg_catalog.pg_try_advisory_lock(%[2]d, slot),
	pg_catalog.pg_try_advisory_lock_shared(%[3]d, $3::int + slot)
from try where slot is not null`,
	roomSQL, LockSlot, LockOwner, lockLevel, LockClaim, claimWanted, claimOldest, slotPoll.Seconds())

// demandSQL returns the lowest of the levels $1 that is taken, whether the flag is, and roomSQL if a slot from $2 down
// to $3 is free. The session's own slot $4 would seem so.
var demandSQL = fmt.Sprintf(`select (select n from pg_catalog.unnest($1::int[]) n
	where not pg_catalog.pg_try_advisory_xact_lock_shared(%d, n) limit 1), not %s,
case when exists (select from pg_catalog.generate_series($2::int, $3::int, -1) n
	where n <> $4::int and pg_catalog.pg_try_advisory_xact_lock_shared(%d, n)) then %s else -1 end`,
	lockLevel, noDemandSQL, LockSlot, roomSQL)

// holdersSQL lists the processes that have a slot.
var holdersSQL = fmt.Sprintf(NoSlotYet+` select array(select pid from %s and classid = %d and objid <> 0)`,
	ownLocksSQL, LockSlot)

// levels returns the keys of class lockLevel. They are exact for small numbers, and few for large budgets.
func levels(slots int) []int32 {
	all := []int32{0}
	for n := 0; n < slots; {
		n += 1 + n/16
		all = append(all, int32(n))
	}
	return all
}

// levelOf also returns the lower levels. It rounds up, so that no sidecar yields to one that has more sessions.
func levelOf(sessions, slots int) (level int32, lower []int32) {
	all := levels(slots)
	i, _ := slices.BinarySearch(all, int32(min(sessions, slots)))
	return all[i], all[:i]
}

// demand is what one probe has found of the competition for client slots.
type demand struct {
	unmet bool // a session waits, and no slot is free for it
	level int  // the lowest one, if unmet
	free  bool // a new session would find a slot
}

// readDemand takes an older build that has SQL clients for a waiter at level fair.
func (p *Pool) readDemand(ctx context.Context, conn *pgx.Conn, fair int) (demand, error) {
	var level *int
	var flagged bool
	var room int
	slots := p.slots.count()
	err := conn.QueryRow(ctx, demandSQL, levels(slots), slots, p.reservedSlots()+1, linkOf(conn.PgConn()).slot).
		Scan(&level, &flagged, &room)
	d := demand{unmet: (flagged || level != nil) && room < 0, level: fair, free: room > 0}
	if level != nil {
		d.level = *level
	}
	return d, err
}

// takeClientSlot gives a new client session a slot, or returns errNoSlot. waited says that none was free at first.
func (p *Pool) takeClientSlot(ctx context.Context, conn *pgx.Conn, a attempt) (waited bool, err error) {
	l, slots := linkOf(conn.PgConn()), p.slots.count()
	level, lower := levelOf(a.level, slots)
	try := func(rounds int) error {
		err := conn.QueryRow(ctx, clientSlotSQL, slots, p.reservedSlots()+1, p.owner, rounds, level, lower,
			!admittedWithoutPermit(conn)).Scan(&l.slot, nil, nil)
		// The role's statement_timeout may be shorter than the wait.
		pg, answered := errors.AsType[*pgconn.PgError](err)
		if errors.Is(err, pgx.ErrNoRows) || answered && pg.Code == codeQueryCanceled {
			return fmt.Errorf("shard %s: %w", p.cfg.Name, errNoSlot)
		}
		return err
	}
	if err = try(0); !errors.Is(err, errNoSlot) {
		return false, err
	}
	if p.contention.note(time.Now()); !a.wait {
		return false, err
	}
	if err := conn.QueryRow(ctx, holdersSQL).Scan(&l.formerHolders); err != nil {
		return true, err
	}
	return true, try(int(slotWait / slotPoll))
}
