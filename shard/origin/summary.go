package origin

import (
	"context"
	_ "embed" // summary.sql
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgpool"
)

// To look up the owner of each row's vnode is a third of what a load of many rows costs a shard. So it keeps a summary, one bit for each vnode, which such a load reads once, in
// the snapshot of its rows. Whoever changes ringside.owner voids it in the same transaction, by a trigger; where it is void, or a bit is not set, the owner is looked up. So no
// answer depends on when it is made anew: that is done by the mover after its changes,
// and by whoever finds it void while nothing moves.

// summarySQL follows movesSQL.
//
//go:embed summary.sql
var summarySQL string

const (
	// plainVnodes is the summary, null if it is void. substring fetches it from where long values are kept, which get_bit would do for each row.
	plainVnodes = `(select substring(s.plain from 1) from ringside.owner_summary s where not exists (select from ringside.owner_changed))`
	// summaryWanted says that it is void, and would not be so again in a moment.
	summaryWanted = `(select exists (select from ringside.owner_changed) and not exists (select from ringside.part where state not in ('', 'gone')))`
	summarizeSQL  = `select ringside.summarize()`
	// summaryPause is the least time between two attempts of one sidecar.
	summaryPause = 10 * time.Second
)

// summary is what a pool knows of its shard's. Safe for concurrent use.
type summary struct {
	mu     sync.Mutex
	wanted bool
	tried  time.Time
}

// heard takes what a load has said.
func (s *summary) heard(wanted bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.wanted = wanted
}

// due reports whether the caller is to make it anew now.
func (s *summary) due(now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.wanted || now.Sub(s.tried) < summaryPause {
		return false
	}
	s.wanted, s.tried = false, now
	return true
}

// summarize makes the summary anew if that is due. It takes its turn among loads, not after them: the busier the shard is, the more it gains.
func (p *pool) summarize() {
	if !p.summary.due(time.Now()) {
		return
	}
	err := p.run(context.Background(), pgpool.Batch, func(ctx context.Context, conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, summarizeSQL)
		return err
	})
	if err != nil {
		p.log.Debug("owners of vnodes not summarized", "shard", p.name, "error", err)
	}
}
