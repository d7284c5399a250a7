package pgpool

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
)

// While any sidecar has SQL clients on a server, every sidecar publishes a claim there with each probe, and reads all
// claims and slots from pg_locks: the census. A claim is a set of shared advisory locks on the Monitor's session, whose
// keys carry its numbers. So it costs no write, does not depend on gossip, and ends with its session.

const (
	// LockClaim is the class of those locks. Key 0 is the flag, which one of the sidecars with SQL clients holds
	// exclusively. In the others, the high byte names a field of the claim, and the rest is its value.
	LockClaim = 0x52530006

	fieldHeld   = 1
	fieldPinned = 2
	fieldWanted = 3
	fieldAge    = 4
	fieldOwner  = 5
	fieldShift  = 24
	maxClaimed  = 1<<fieldShift - 1
	ageUnit     = 10 * time.Millisecond
	// Beyond oldAge, an age runs in circles. It must fit its key, and keep changing to show that its sidecar runs.
	oldAge = time.Hour
)

// NoClaimsSQL is a boolean expression that is false while another sidecar has SQL clients.
var NoClaimsSQL = fmt.Sprintf("pg_try_advisory_xact_lock_shared(%d, 0)", LockClaim)

// publishSQL takes the keys $2 before it releases the keys $3, so that no census misses the claim. It holds the flag
// afterwards if $4 and no other session has it; $5 says whether it held the flag before.
const publishSQL = `select (select count(pg_try_advisory_lock_shared($1::int, k)) from unnest($2::int[]) k),
(select count(pg_advisory_unlock_shared($1::int, k)) from unnest($3::int[]) k),
case when $4::bool = $5::bool then $5 when $4 then pg_try_advisory_lock($1::int, 0)
else not pg_advisory_unlock($1::int, 0) end`

// ownLocksSQL is the part of pg_locks that has the locks of two keys in this database.
const ownLocksSQL = `pg_catalog.pg_locks where locktype = 'advisory' and objsubid = 2 and granted and pid is not null
and database = (select oid from pg_catalog.pg_database where datname = current_database())`

// censusSQL leaves out the shared locks by which probes test the starving signal.
var censusSQL = fmt.Sprintf(`select classid::int, objid::int, pid from %s
and (classid = %d and mode = 'ExclusiveLock' or classid = %d and objid <> 0)`, ownLocksSQL, LockSlot, LockClaim)

// relocateSQL exchanges slot $2 for a free one of the first $3, and returns the session's slot.
const relocateSQL = `select coalesce((select case when pg_advisory_unlock($1::int, $2::int) is not null then n end
from (select n from generate_series(1, $3::int) n where pg_try_advisory_lock($1::int, n) limit 1) free), $2::int)`

// serverSQL is an expression that identifies a database of one running server. Every role may evaluate it.
const serverSQL = `extract(epoch from pg_catalog.pg_postmaster_start_time())::text || '/' ||
(select oid from pg_catalog.pg_database where datname = pg_catalog.current_database())::text`

func claimKey(field, value int) int32 { return int32(field<<fieldShift | min(value, maxClaimed)) }

// keys returns the locks that stand for c.
func (c claim) keys() []int32 {
	if c.Usage == (Usage{}) {
		return []int32{claimKey(fieldHeld, 0)}
	}
	age := min(c.age, oldAge) + max(c.age-oldAge, 0)%oldAge
	return []int32{
		claimKey(fieldHeld, c.Held), claimKey(fieldPinned, c.Pinned), claimKey(fieldWanted, c.Wanted),
		claimKey(fieldAge, int(age/ageUnit)), claimKey(fieldOwner, c.owner),
	}
}

// census is a server's slots and claims at one moment.
type census struct {
	holders  map[int]uint32 // the process in each slot that is taken
	claims   []claim
	starving bool
}

// add notes one row of censusSQL. A claim that is being replaced has two values for a field, and the greater counts.
func (c *census) add(class, key int32, pid uint32) {
	switch {
	case class == LockSlot && key == 0:
		c.starving = true
		return
	case class == LockSlot:
		c.holders[int(key)] = pid
		return
	}
	i := slices.IndexFunc(c.claims, func(c claim) bool { return c.pid == pid })
	if i < 0 {
		i, c.claims = len(c.claims), append(c.claims, claim{pid: pid})
	}
	switch of, value := &c.claims[i], int(key&maxClaimed); key >> fieldShift {
	case fieldHeld:
		of.Held = max(of.Held, value)
	case fieldPinned:
		of.Pinned = max(of.Pinned, value)
	case fieldWanted:
		of.Wanted = max(of.Wanted, value)
	case fieldOwner:
		of.owner = value
	case fieldAge:
		of.age = max(of.age, time.Duration(value)*ageUnit)
	}
}

// free counts the free slots from first to last.
func (c census) free(first, last int) int {
	n := last - first + 1
	for slot := range c.holders {
		if first <= slot && slot <= last {
			n--
		}
	}
	return n
}

// active reports whether any sidecar has SQL clients.
func (c census) active() bool {
	return slices.ContainsFunc(c.claims, func(c claim) bool { return c.Usage != Usage{} })
}

func takeCensus(ctx context.Context, conn *pgx.Conn) (census, error) {
	c := census{holders: map[int]uint32{}}
	rows, _ := conn.Query(ctx, censusSQL) // ForEachRow returns the error
	var class, key int32
	var pid uint32
	_, err := pgx.ForEachRow(rows, []any{&class, &key, &pid}, func() error {
		c.add(class, key, pid)
		return nil
	})
	return c, err
}

// publish replaces the claim of conn's session by keys, and takes or releases the flag.
func publish(ctx context.Context, conn *pgx.Conn, keys []int32, flag bool) error {
	l := linkOf(conn.PgConn())
	if flag == l.flag && slices.Equal(keys, l.claim) {
		return nil
	}
	err := conn.QueryRow(ctx, publishSQL, int32(LockClaim), keys, l.claim, flag, l.flag).Scan(nil, nil, &l.flag)
	if err != nil {
		_ = conn.Close(ctx) // it is unknown which locks the session holds
	}
	l.claim = keys
	return err
}

// relocate moves conn's session to a reserved slot, if it has a client slot and a reserved one is free.
func relocate(ctx context.Context, conn *pgx.Conn, reserved int) error {
	l := linkOf(conn.PgConn())
	if l.slot <= reserved {
		return nil
	}
	err := conn.QueryRow(ctx, relocateSQL, int32(LockSlot), l.slot, reserved).Scan(&l.slot)
	if err != nil {
		_ = conn.Close(ctx) // it is unknown which slot the session holds
	}
	return err
}

// identify returns the value of serverSQL. It asks once per connection, unless a pooler may change the server.
func identify(ctx context.Context, conn *pgx.Conn) (string, error) {
	l := linkOf(conn.PgConn())
	if l.server != "" && !Shared(conn) {
		return l.server, nil
	}
	err := conn.QueryRow(ctx, "select "+serverSQL, pgx.QueryExecModeExec).Scan(&l.server)
	return l.server, err
}
