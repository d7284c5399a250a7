package tables

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"time"

	"ringside/internal/each"
	"ringside/internal/enrolment"
	"ringside/internal/pgcatalog"
	"ringside/internal/tabletoken"
	"ringside/internal/wait"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/topology"
)

const (
	// idleRound is the time between two polls of the sidecars' counts. While cached tables are written and miss it is
	// busyRound, or roundPerSidecar for each sidecar if that is longer.
	idleRound       = 10 * time.Second
	busyRound       = 2 * time.Second
	roundPerSidecar = 200 * time.Millisecond
	// statisticsLife is for how long the estimates of a table's distinct values are used.
	statisticsLife = 30 * time.Second
)

// Tuner fits the cached tables to the cluster's traffic. It chooses their keyed columns (keying.go), and pauses those
// that cost more than they save even so (backoff.go). Every sidecar runs one, and that of the first sidecar acts. Set
// the exported fields before Run.
type Tuner struct {
	Topology *topology.Holder
	// Ask returns the answers of all live sidecars by name, and the names of those that gave none.
	Ask func(ctx context.Context, _ struct{}) (answers map[string]Usage, silent []string)
	// ReadCatalogs is origin.Fleet.ReadCatalogs.
	ReadCatalogs func(ctx context.Context, shard, sql string) ([]byte, error)
	Update       func(context.Context, feed.Change) (*topology.Topology, error)
	Rank         func() int // this sidecar's position among the live ones, from 0
	Log          *slog.Logger

	meter  meter
	tables map[string]*tuned // those that are on, by name
}

// tuned is what a Tuner remembers of one table.
type tuned struct {
	demand demand
	losses losses

	distinct     distinctValues
	distinctAsOf time.Time
}

// Run works until ctx ends.
func (b *Tuner) Run(ctx context.Context) error {
	for pause := busyRound; wait.Sleep(ctx, pause) == nil; {
		pause = idleRound
		if b.Rank() != 0 || !b.Topology.Current().CachesResults() {
			b.meter, b.tables = meter{}, nil
			continue
		}
		answers, silent := b.Ask(ctx, struct{}{})
		round, whole := b.meter.read(answers, len(silent) > 0, time.Now())
		if whole {
			b.tune(ctx, round)
		}
		if !whole || round.busy() {
			pause = min(max(busyRound, time.Duration(len(answers))*roundPerSidecar), idleRound)
		}
	}
	return nil
}

func (b *Tuner) tune(ctx context.Context, r round) {
	t := b.Topology.Current()
	servers := len(each.Filter(t.Caches, func(c topology.Cache) bool { return c.State == topology.Active }))
	known, keyings := b.tables, map[string]enrolment.Keying{}
	var losing []string
	b.tables = map[string]*tuned{}
	for _, record := range t.Results().Tables {
		if record.State != enrolment.On {
			continue
		}
		table, counted := known[record.Name], r.of(record.Name)
		if table == nil {
			table = &tuned{}
		}
		b.tables[record.Name] = table
		if table.demand.keyed.Columns != record.Keyed.Columns {
			table.losses = losses{} // the new columns get their chance
		}
		table.demand.add(record.Keyed, counted, r.took)
		wanted := record.Keyed
		if t.Format() >= enrolment.KeyedFormat && record.Near == 0 && record.Settled() {
			wanted = table.demand.choose(servers, func() distinctValues { return b.statistics(ctx, t, record.Name) })
		}
		if wanted != record.Keyed {
			keyings[record.Name] = wanted
		} else if table.losses.add(counted, r.took) {
			losing = append(losing, record.Name)
		}
	}
	if len(keyings) > 0 {
		b.key(ctx, keyings)
	}
	if len(losing) > 0 {
		b.pause(ctx, losing)
	}
}

// statistics returns nil if the home shard does not give them.
func (b *Tuner) statistics(ctx context.Context, t *topology.Topology, name string) distinctValues {
	table := b.tables[name]
	if time.Since(table.distinctAsOf) < statisticsLife {
		return table.distinct
	}
	table.distinct, table.distinctAsOf = nil, time.Now()
	answer, err := b.ReadCatalogs(ctx, t.Home(), fmt.Sprintf(pgcatalog.ColumnValuesSQL, name))
	if err == nil {
		err = json.Unmarshal(answer, &table.distinct)
	}
	if err != nil {
		b.Log.Debug("the statistics of a cached table cannot be read", "table", name, "error", err)
		return nil
	}
	if record := t.Table(name); record != nil && table.distinct[record.Column] > 0 {
		table.distinct[record.Column] *= float64(len(t.Shards)) // each shard has other values of the shard column
	}
	return table.distinct
}

func (b *Tuner) key(ctx context.Context, keyings map[string]enrolment.Keying) {
	_, err := b.Update(ctx, func(t *topology.Topology) (*topology.Topology, error) {
		return ChangeResults(t, func(r *enrolment.Results) {
			for name, keying := range keyings {
				if record := r.Table(name); record != nil && record.Near == 0 {
					record.SetKeying(keying)
				}
			}
		})
	})
	if err != nil { // the next round tries again
		b.Log.Debug("the keyed columns of cached tables are not changed yet", "error", err)
		return
	}
	for name, keying := range keyings {
		b.Log.Info("a cached table has new keyed columns", "table", name, "columns", keying.Columns,
			"other_reads_cached", !keying.Only)
	}
}

func (b *Tuner) pause(ctx context.Context, names []string) {
	next, err := b.Update(ctx, func(t *topology.Topology) (*topology.Topology, error) {
		return topology.PauseTables(t, time.Now(), pauseLength, names...)
	})
	if err != nil { // the next round tries again
		b.Log.Debug("tables that cost more than they save are not paused yet", "tables", names, "error", err)
		return
	}
	for _, name := range names {
		b.Log.Info("a cached table is paused, because its writes cost more than its hits save", "table", name,
			"until", time.Unix(next.Token(tabletoken.Of(name)).PausedUntil, 0))
	}
}
