package catalog

import (
	"context"
	"errors"
	"hash/fnv"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"ringside/internal/pgpool"
	"ringside/internal/wait"
)

// maxDoor is the largest number of tickets of one door.
const maxDoor = 8

const (
	// lockDoor is the class of the advisory locks that are tickets, for as long as a session holds them.
	lockDoor = 0x52530005
	// doorCall bounds one statement about a ticket: a catalog that is merely slow must not let everybody in.
	doorCall = 2 * time.Second
	// doorShut is how long a catalog that could not be asked for a ticket is not asked again, at least.
	doorShut = 3 * time.Second
	// ticketLife is how long a ticket outlasts the last word of the sidecar that holds it: one that stands still, or whose machine is gone without a word, must not keep a door shut.
	ticketLife = pgpool.FrozenAfter
	// renewEvery is how often the holder restarts that time, since a slow server may take longer to open a session.
	renewEvery = time.Second
)

// errNoDoor says that tickets cannot be had at all: they would be nobody's behind a connection pooler, or the catalog did not answer a moment ago.
var errNoDoor = errors.New("the catalog gives no tickets")

var errPooled = errors.New("the other clients of its connection pooler would inherit the lock")

// doors are the tickets that this sidecar holds, all of them locks of one session, which is the pool's again while there are none.
type doors struct {
	mu   sync.Mutex
	conn *pgxpool.Conn
	held map[int32]bool
	shut time.Time // until then
	// silent: it has let a statement wait in vain, and none has been answered since. To try it again with who wants a session would hold up every shard's for doorCall, time after time.
	silent bool

	life    time.Duration // see ticketLife
	renewal *time.Timer   // runs while conn is set
	idle    string        // how long the server lets the session be idle when it holds no ticket
}

// doorSQL takes the first of these locks that is free. The server ends a session that holds one when it has been idle for so long.
const doorSQL = `select current_setting('idle_session_timeout'), coalesce((
select case when set_config('idle_session_timeout', $3, false) <> '' then n end
from unnest($2::int[]) n where pg_try_advisory_lock($1::int, n) limit 1), 0)`

// leaveSQL gives a lock back. $3 is how long the session may be idle from now on.
const leaveSQL = `select pg_advisory_unlock($1::int, $2::int), set_config('idle_session_timeout', $3, false)`

// Enter takes one of the tickets, at most 8, of the door with that name: so many callers of the whole cluster at a time. It waits until ctx ends for one that is free.
// The caller must call leave, from any goroutine. The error is ctx's if none came free; after any other one the catalog gives no tickets now.
func (c *Catalog) Enter(ctx context.Context, door string, tickets int) (leave func(), err error) {
	for {
		if err := c.backoffs.await(ctx, door); err != nil {
			return nil, err
		}
		got := make(chan answer, 1)
		go func() {
			key, err := c.ticket(ctx, door, tickets)
			got <- answer{key, err}
		}()
		select {
		case a := <-got:
			if a.err != nil {
				return nil, a.err
			}
			c.backoffs.note(door, a.key != 0, c.idle.crowded())
			if a.key != 0 {
				return func() { c.giveBack(a.key) }, nil
			}
		case <-ctx.Done():
			go func() { // it takes no longer than doorCall for each that asks
				if a := <-got; a.key != 0 {
					c.giveBack(a.key)
				}
			}()
			return nil, ctx.Err()
		}
	}
}

// answer is what ticket returned.
type answer struct {
	key int32
	err error
}

// ticketsOf are the keys of a door's tickets, none of them 0.
func ticketsOf(door string, tickets int) []int32 {
	h := fnv.New32a()
	_, _ = h.Write([]byte(door)) // it does not fail
	first := int32(h.Sum32()&0x7fffff)*maxDoor + 1
	keys := make([]int32, max(1, min(tickets, maxDoor)))
	for i := range keys {
		keys[i] = first + int32(i)
	}
	return keys
}

// ticket returns the key of a lock that it took; 0: none is free.
func (c *Catalog) ticket(ctx context.Context, door string, tickets int) (int32, error) {
	d := &c.doors
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.silent || time.Now().Before(d.shut) {
		return 0, errNoDoor
	}
	if ctx.Err() != nil {
		return 0, ctx.Err()
	}
	// The caller's patience is not the catalog's: a statement that is cut off costs the session and every ticket.
	call, cancel := context.WithTimeout(context.WithoutCancel(ctx), doorCall)
	defer cancel()
	defer context.AfterFunc(c.ctx, cancel)()
	keys := ticketsOf(door, tickets)
	key, err := c.lockOne(call, keys)
	// One lost session says nothing about the catalog, and while the doors are shut nothing limits the logins.
	if err != nil && !errors.Is(err, errPooled) && call.Err() == nil && c.connectionLost(err) {
		key, err = c.lockOne(call, keys)
	}
	if err != nil {
		c.shutDoors(err)
		return 0, errors.Join(errNoDoor, err)
	}
	return key, nil
}

// lockOne takes one of these locks that no caller holds, and returns its key or 0. c.doors.mu is held.
func (c *Catalog) lockOne(ctx context.Context, keys []int32) (int32, error) {
	d := &c.doors
	free := slices.DeleteFunc(slices.Clone(keys), func(key int32) bool { return d.held[key] })
	if len(free) == 0 {
		return 0, nil
	}
	if d.conn == nil {
		c.idle.hold()
		conn, err := c.db.Acquire(ctx)
		if err == nil && pgpool.Shared(conn.Conn()) {
			conn.Release()
			err = errPooled
		}
		if err != nil {
			c.idle.end()
			return 0, err
		}
		d.conn, d.held = conn, map[int32]bool{}
		d.renewal = time.AfterFunc(renewEvery, func() { c.renew(conn) })
	}
	var key int32
	var idle string
	err := d.conn.QueryRow(ctx, doorSQL, pgx.QueryExecModeExec, int32(lockDoor), free, d.mayIdle()).Scan(&idle, &key)
	if err == nil && key > 0 {
		if len(d.held) == 0 {
			d.idle = idle
		}
		d.held[key] = true
	}
	c.drop(err)
	return key, err
}

// shutDoors follows a call that brought no word about tickets. c.doors.mu is held.
func (c *Catalog) shutDoors(err error) {
	d := &c.doors
	d.shut = time.Now().Add(doorShut)
	if d.silent = errors.Is(err, context.DeadlineExceeded); d.silent {
		go c.awaitAnswer()
	}
}

// awaitAnswer asks a silent catalog until it says anything, if only that it is down, or Close is called.
func (c *Catalog) awaitAnswer() {
	for silent := true; silent; {
		if wait.Sleep(c.ctx, doorShut) != nil {
			return
		}
		call, cancel := context.WithTimeout(c.ctx, doorCall)
		c.idle.hold()
		silent = errors.Is(c.db.Ping(call), context.DeadlineExceeded)
		c.idle.end()
		cancel()
	}
	c.doors.mu.Lock()
	defer c.doors.mu.Unlock()
	c.doors.silent = false
}

// mayIdle is how long the server is to let a session be idle that holds tickets.
func (d *doors) mayIdle() string { return strconv.FormatInt(d.life.Milliseconds(), 10) }

// renew keeps the server from ending conn while that holds permits.
func (c *Catalog) renew(conn *pgxpool.Conn) {
	d := &c.doors
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.conn != conn {
		return
	}
	call, cancel := context.WithTimeout(c.ctx, doorCall)
	defer cancel()
	err := conn.Ping(call)
	if errors.Is(err, context.DeadlineExceeded) {
		c.shutDoors(err)
	}
	d.renewal.Reset(renewEvery)
	c.drop(err)
}

func (c *Catalog) giveBack(key int32) {
	d := &c.doors
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.conn == nil || !d.held[key] {
		return // it went with its session
	}
	delete(d.held, key)
	call, cancel := context.WithTimeout(context.Background(), doorCall)
	defer cancel()
	idle := d.mayIdle()
	if len(d.held) == 0 {
		idle = d.idle
	}
	_, err := d.conn.Exec(call, leaveSQL, pgx.QueryExecModeExec, int32(lockDoor), key, idle)
	if errors.Is(err, context.DeadlineExceeded) {
		c.shutDoors(err)
	}
	c.drop(err)
}

// drop lets the session go when it failed, and all tickets with it, or when there are none. c.doors.mu is held.
func (c *Catalog) drop(err error) {
	d := &c.doors
	if err != nil {
		ctx, cancel := context.WithTimeout(context.Background(), doorCall)
		defer cancel()
		_ = d.conn.Conn().Close(ctx) // it has failed
		clear(d.held)
	}
	if len(d.held) == 0 {
		d.renewal.Stop()
		d.conn.Release()
		c.idle.end()
		d.conn = nil
	}
}
