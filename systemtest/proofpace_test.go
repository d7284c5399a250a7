package systemtest

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"
)

// The clients that keep a run up with its goal. An ordinary client asks for many rows at once, and while everything
// fails it mostly waits for the one whose server is paused or cut off. More such clients would only overload the
// shards. So an extra client keeps to one row for as long as that is served quickly, and only while the run is behind.

const (
	extraReaders, extraWriters = 36, 24
	extraBatch                 = 8 // reads in one write
	extraThink                 = 100 * time.Millisecond
	// slowRound is longer than a round trip takes on a busy machine while no fault is in its way.
	slowRound = 500 * time.Millisecond
	// lead keeps a run a little ahead of its goal, since the rate varies with the failures.
	lead = 1.1
)

// A pace adds clients to a run that falls behind its goal.
type pace struct {
	p                       *proof
	goal                    goal
	sql                     *sqlWriter
	begun                   time.Time
	sqlWriters, nearReaders int             // that were added
	sqlStays                context.Context // until the goal of writes by SQL is reached
	dismissSQL              context.CancelFunc
}

// startPace starts the extra clients, which leave when stays ends.
func startPace(stays context.Context, p *proof, g goal, sql *sqlWriter) *pace {
	k := &pace{p: p, goal: g, sql: sql, begun: time.Now()}
	k.sqlStays, k.dismissSQL = context.WithCancel(stays)
	for range extraWriters {
		p.group.Go(func() { k.extra(stays, k.lacksWrites, (*extraClient).write) })
	}
	for range extraReaders {
		p.group.Go(func() { k.extra(stays, k.lacksReads, (*extraClient).read) })
	}
	return k
}

// behind reports whether a count is less than its goal asks for by now.
func (k *pace) behind(got, wanted int64) bool {
	share := min(1, lead*time.Since(k.begun).Seconds()/k.goal.length.Seconds())
	return float64(got) < share*float64(wanted)
}

func (k *pace) lacksWrites() bool { return k.behind(k.p.counted.acknowledged.Load(), k.goal.writes) }

// lacksReads is never true with the near cache, where keep adds readers that keep up the share of hits.
func (k *pace) lacksReads() bool {
	return k.p.near == nil && k.behind(k.p.counted.reads.Load(), k.goal.reads)
}

// An extraClient keeps to one row and one sidecar. A writer reads back through a second one.
type extraClient struct {
	p     *proof
	row   *row
	order []int   // of the sidecars, by index
	wires []*wire // to the first of them, as far as they were needed
}

// extra runs one extra client after another. A round reports whether it was served.
func (k *pace) extra(stays context.Context, needed func() bool, round func(*extraClient) (bool, error)) {
	p := k.p
	for stays.Err() == nil && p.pause(extraThink) {
		c := &extraClient{p: p, row: p.rows[rand.IntN(len(p.rows))], order: rand.Perm(len(p.addrs))}
		if err := c.repeat(needed, round); err != nil {
			p.count("extra " + codeClosed)
			p.broken(err)
		}
		for _, w := range c.wires {
			w.close()
		}
	}
}

// repeat makes rounds for up to two seconds, while they are needed and quickly served.
func (c *extraClient) repeat(needed func() bool, round func(*extraClient) (bool, error)) error {
	for end := time.Now().Add(2 * second); needed() && time.Now().Before(end); {
		begun := time.Now()
		if served, err := round(c); !served || time.Since(begun) > slowRound {
			return err
		}
	}
	return nil
}

// through returns the client's nth connection, and the number of its sidecar.
func (c *extraClient) through(n int) (*wire, int16, error) {
	if n == len(c.wires) {
		w, err := open(c.p.addrs[c.order[n]])
		if err != nil {
			return nil, 0, err
		}
		c.wires = append(c.wires, w)
	}
	return c.wires[n], int16(c.order[n] + 1), nil
}

// read is the round of a reader.
func (c *extraClient) read() (bool, error) { return c.readThrough(0, extraBatch) }

func (c *extraClient) readThrough(n, times int) (bool, error) {
	w, by, err := c.through(n)
	if err != nil {
		return false, err
	}
	answered, err := c.p.readRows(w, slices.Repeat([]*row{c.row}, times), by)
	return answered == times, err
}

// write is the round of a writer.
func (c *extraClient) write() (bool, error) {
	w, by, err := c.through(0)
	if err != nil {
		return false, err
	}
	if done, err := c.p.writeRows(w, []*row{c.row}, by); len(done) == 0 {
		return false, err
	}
	return c.readThrough(1, 1)
}

// keep is called now and then. It adds writers by SQL and near readers, which leave when stays ends.
func (k *pace) keep(stays context.Context) {
	const mostAdded = 3 // times as many clients as a run begins with
	p := k.p
	add := func(added *int, first int, client func()) {
		if *added >= mostAdded*first {
			return
		}
		*added += first / 2
		for range first / 2 {
			p.group.Go(client)
		}
	}
	if k.behind(p.sqlWrites.Load(), k.goal.writes/sqlFewer) {
		add(&k.sqlWriters, proofSQLWriters, func() { k.sql.run(k.sqlStays) })
	}
	if p.sqlWrites.Load() >= k.goal.writes/sqlFewer { // on a busy machine they would take the processor from the others
		k.dismissSQL()
	}
	if p.near != nil {
		fewHits := float64(p.near.hits()) < lead*float64(k.goal.hitsWanted(p))
		if fewHits || k.behind(p.allReads(), k.goal.reads) {
			add(&k.nearReaders, nearReaders, func() { p.nearReader(stays) })
		}
		p.t.Logf("%d near hits in %d reads, with %d near readers", p.near.hits(), p.allReads(), nearReaders+k.nearReaders)
	}
	p.t.Logf("after %v, with %d writers by SQL, not yet reached: %q", time.Since(k.begun).Round(time.Second),
		proofSQLWriters+k.sqlWriters, k.goal.missing(p))
}
