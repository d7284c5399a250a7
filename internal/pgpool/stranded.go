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

// strandedSQL returns how many client sessions owner $1 has, or 0 if it has begun a statement since $2; whether the
// present role may end them all; and the owner's address, if the role may see it.
var strandedSQL = markedSQL + `select
	case when max(a.query_start) > $2::timestamptz then 0 else count(*) filter (where client) end,
	coalesce(bool_and(` + MayReapSQL + `) filter (where client), true), coalesce(min(host(a.client_addr)), '')
from marked join pg_catalog.pg_stat_activity a using (pid) join pg_catalog.pg_roles r on r.oid = a.usesysid
where owner = $1::int`

// Stranded describes the client sessions of a sidecar that has stopped polling.
type Stranded struct {
	IP       string // of that sidecar, as the server sees it; may be empty
	Sessions int
	MayEnd   bool // this sidecar's role may end them

	heard   time.Time // see suspect
	counted time.Time
}

// strandedSessions is what the reaper has found, by owner. It outlasts the suspicion, which ends when the server gives
// the owner's pool up. Only the Monitor changes it.
type strandedSessions struct {
	mu      sync.Mutex
	byOwner map[int]Stranded // replaced, never changed
}

func (s *strandedSessions) load() map[int]Stranded {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.byOwner
}

// recount adds the silent sidecars, and forgets those that are back or have no client session left.
func (s *strandedSessions) recount(ctx context.Context, conn *pgx.Conn, silent []suspect) error {
	next := map[int]Stranded{}
	maps.Copy(next, s.load())
	for _, found := range silent {
		next[found.Owner] = Stranded{heard: found.Heard}
	}
	for owner, found := range next {
		var ip string
		row := conn.QueryRow(ctx, strandedSQL, owner, found.heard.Add(suspectAfter))
		if err := row.Scan(&found.Sessions, &found.MayEnd, &ip); err != nil {
			return err
		}
		found.IP, found.counted = cmp.Or(ip, found.IP), time.Now()
		next[owner] = found
	}
	maps.DeleteFunc(next, func(_ int, found Stranded) bool { return found.Sessions == 0 })
	s.mu.Lock()
	defer s.mu.Unlock()
	s.byOwner = next
	return nil
}

// Stranded returns the sessions that silent sidecars hold on the server. Only a sidecar that reaps knows of any.
func (c *Clients) Stranded() []Stranded {
	all := slices.Collect(maps.Values(c.pool.stranded.load()))
	return slices.DeleteFunc(all, func(s Stranded) bool { return time.Since(s.counted) > FrozenAfter })
}
