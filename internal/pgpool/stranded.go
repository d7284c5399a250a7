package pgpool

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
)

// This file frees the slots of a sidecar whose machine has vanished. The server sends no keepalive while a reply is
// unacknowledged, so it would keep the busy client sessions for a quarter of an hour. The sessions of the pool have a
// tcp_user_timeout, and their end tells a vanished machine from a frozen process, whose clients keep their locks:
//
//  1. The sidecar stops polling, and the reaper suspects it.
//  2. After 25 s a sidecar that is only cut off has closed its clients (package dial).
//  3. After 30 s the server ends the pool's sessions, unless the sidecar's kernel answers.
//  4. The reaper ends the client sessions.

const (
	// minPoolSilence is how long the pool's sessions must have been seen silent. If they end earlier, their sidecar
	// may have closed them.
	minPoolSilence = 20 * time.Second
	// reconnectTime is how long a sidecar that resumes may be without a pool's session.
	reconnectTime = 3 * time.Second
)

// ownedSQL is the FROM clause for the sessions of owner $1, after markedSQL.
const ownedSQL = ` from marked join pg_catalog.pg_stat_activity a using (pid)
join pg_catalog.pg_roles r on r.oid = a.usesysid where owner = $1::int`

// censusSQL returns a census.
var censusSQL = markedSQL + `select now(), coalesce(max(a.query_start), 'epoch'),
	count(*) filter (where client), count(*) filter (where not client),
	coalesce(bool_and(` + MayReapSQL + `) filter (where client), true), coalesce(min(host(a.client_addr)), '')` + ownedSQL

// endStrandedSQL ends the client sessions, but for a commit that waits for a standby (see reapSQL).
var endStrandedSQL = markedSQL + `select pg_terminate_backend(pid)` + ownedSQL + `
	and client and a.wait_event is distinct from 'SyncRep' and ` + MayReapSQL

// census is what the server shows of one sidecar's sessions. The times are by the server's clock.
type census struct {
	Now, LastStatement time.Time
	Clients, Pooled    int
	MayEnd             bool
	IP                 string
}

// Stranded describes the client sessions of a sidecar that has stopped polling.
type Stranded struct {
	IP       string // of that sidecar, as the server sees it; may be empty
	Sessions int    // 0: the sidecar is back, or has none left
	MayEnd   bool   // this sidecar's role may end them

	heard    time.Time // see suspect
	poolSeen time.Time // when a census last found a session of the pool
	counted  time.Time // when the last census was, by this process's clock
}

// observe takes a census, and reports whether the sidecar's machine has vanished.
func (s *Stranded) observe(c census) (vanished bool) {
	s.IP, s.Sessions, s.MayEnd = cmp.Or(c.IP, s.IP), c.Clients, c.MayEnd
	if c.LastStatement.Sub(s.heard) > suspectAfter {
		s.Sessions = 0
	}
	if c.Pooled > 0 {
		s.poolSeen = c.Now
	}
	poolGivenUp := s.poolSeen.Sub(s.heard) >= minPoolSilence && c.Now.Sub(s.poolSeen) >= reconnectTime
	return poolGivenUp && s.Sessions > 0
}

// strandedSessions follows the silent sidecars beyond their suspicion, which ends with the sessions of their pools.
// Only the Monitor changes it.
type strandedSessions struct {
	mu      sync.Mutex
	byOwner map[int]Stranded // replaced, never changed
}

func (s *strandedSessions) load() map[int]Stranded {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.byOwner
}

// round adds the silent sidecars, takes a census of each, and ends the sessions of those that have vanished.
func (s *strandedSessions) round(ctx context.Context, conn *pgx.Conn, silent []suspect) (ended int64, err error) {
	next := map[int]Stranded{}
	maps.Copy(next, s.load())
	for _, found := range silent {
		if found.Heard.After(next[found.Owner].heard) { // it goes back when the newest session ends first
			next[found.Owner] = Stranded{heard: found.Heard}
		}
	}
	for owner, stranded := range next {
		rows, _ := conn.Query(ctx, censusSQL, owner)
		c, err := pgx.CollectOneRow(rows, pgx.RowToStructByPos[census]) // it returns the error of Query
		if err != nil {
			return ended, err
		}
		if stranded.observe(c) {
			tag, err := conn.Exec(ctx, endStrandedSQL, owner)
			if err != nil {
				return ended, err
			}
			ended += tag.RowsAffected()
		}
		stranded.counted = time.Now()
		next[owner] = stranded
	}
	maps.DeleteFunc(next, func(_ int, stranded Stranded) bool { return stranded.Sessions == 0 })
	s.mu.Lock()
	defer s.mu.Unlock()
	s.byOwner = next
	return ended, nil
}

// Stranded returns the sessions that silent sidecars hold on the server. Only a sidecar that reaps knows of any.
func (c *Clients) Stranded() []Stranded {
	all := slices.Collect(maps.Values(c.pool.stranded.load()))
	return slices.DeleteFunc(all, func(s Stranded) bool { return time.Since(s.counted) > FrozenAfter })
}
