package tables

import (
	"context"
	"log/slog"
	"time"

	"ringside/internal/tabletoken"
	"ringside/internal/wait"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/topology"
)

const (
	// backoffRound is the time between two looks at the sidecars' counts.
	backoffRound = 10 * time.Second
	// A table is paused after losingRounds rounds in a row with busyCommits commits a second, and with fewer hits.
	losingRounds = 3
	busyCommits  = 10
	// Each pause of a table is twice as long as the one before.
	firstPause   = 5 * time.Minute
	longestPause = time.Hour
)

// Usage is a sidecar's answer to a Backoff.
type Usage struct {
	Boot   string                              `json:"boot"` // tells its process from other runs
	Totals map[tabletoken.ID]tabletoken.Counts `json:"totals"`
}

// Backoff pauses the cached tables that are written more than read, since their commits pay for results that hardly
// anybody gets. Every sidecar runs one, and that of the first sidecar acts. Set the fields before Run.
type Backoff struct {
	Topology *topology.Holder
	// Ask returns the answers of all live sidecars by name, and the names of those that gave none.
	Ask    func(ctx context.Context, _ struct{}) (answers map[string]Usage, silent []string)
	Update func(context.Context, feed.Change) (*topology.Topology, error)
	Rank   func() int // this sidecar's position among the live ones, from 0
	Log    *slog.Logger
}

// Run works until ctx ends.
func (b *Backoff) Run(ctx context.Context) error {
	var seen losses
	for wait.Sleep(ctx, backoffRound) == nil {
		if b.Rank() != 0 || !b.Topology.Current().CachesResults() {
			seen = losses{}
			continue
		}
		answers, silent := b.Ask(ctx, struct{}{})
		t, now := b.Topology.Current(), time.Now()
		var due []string
		if seen, due = seen.after(t.Results().Tables, answers, len(silent) > 0, now); len(due) == 0 {
			continue
		}
		next, err := b.Update(ctx, func(t *topology.Topology) (*topology.Topology, error) {
			return topology.PauseTables(t, now, pauseLength, due...)
		})
		if err != nil { // the next round tries again
			b.Log.Debug("tables that are written more than read are not paused yet", "tables", due, "error", err)
			continue
		}
		for _, name := range due {
			b.Log.Info("a cached table is paused, because it is written more than read", "table", name,
				"until", time.Unix(next.Token(tabletoken.Of(name)).PausedUntil, 0))
		}
	}
	return nil
}

// pauseLength returns the length of a table's pause, which has had so many earlier ones.
func pauseLength(earlier int) time.Duration { return min(firstPause<<min(earlier, 8), longestPause) }

// losses is what a Backoff remembers of the last round that all sidecars answered.
type losses struct {
	at      time.Time
	answers map[string]Usage
	rounds  map[string]int // by table: in how many rounds in a row it was written more than read
}

// after adds a round, and returns the tables that are to be paused. A round does not count if it lacks an answer, or
// has a sidecar's first one: the counts that are not known may be the hits.
func (l losses) after(
	tables []topology.CachedTable, answers map[string]Usage, incomplete bool, now time.Time,
) (next losses, due []string) {
	if incomplete {
		return l, nil
	}
	for name, answer := range answers {
		if before, known := l.answers[name]; !known || before.Boot != answer.Boot {
			return losses{now, answers, l.rounds}, nil
		}
	}
	next = losses{now, answers, map[string]int{}}
	for _, table := range tables {
		id := tabletoken.Of(table.Name)
		var commits, hits uint64
		for name, answer := range answers {
			is, was := answer.Totals[id], l.answers[name].Totals[id]
			commits, hits = commits+is.Commits-was.Commits, hits+is.Hits-was.Hits
		}
		if table.State != topology.CacheOn || commits <= hits || float64(commits) < busyCommits*now.Sub(l.at).Seconds() {
			continue
		}
		if next.rounds[table.Name] = l.rounds[table.Name] + 1; next.rounds[table.Name] >= losingRounds {
			due = append(due, table.Name)
		}
	}
	return next, due
}
