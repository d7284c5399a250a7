package mover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgpool"
	"ringside/internal/wait"
	"ringside/shard"
	"ringside/shard/internal/standby"
)

// A step on one server must not rest on what another can lose in a failover (I13):
//
//  1. The destination commits a part. Its standby does not receive that.
//  2. The source deletes the rows.
//  3. The standby is promoted, and no shard has them.

// durability says which standbys of a server must have what it has committed.
type durability uint8

const (
	noStandbys durability = iota
	syncStandbys
	allStandbys
)

const (
	standbyPoll = 100 * time.Millisecond
	// syncTimeout bounds one wait for a synchronous standby, after which the status names it.
	syncTimeout = 10 * time.Second
	syncCure    = "if its commits wait for a synchronous standby, bring that back or change synchronous_standby_names"
)

// prerequisites is the durability that a step needs of each server.
type prerequisites struct{ from, to, catalog durability }

// prerequisitesOf is pure. The steps from the commit to the new map wait for no asynchronous standby, since clients
// would wait too. Neither does a cancellation, which must work when a standby does not. The source has all rows in both
// cases, so Repair can mend what a failover undoes. For the commit itself see awaitClosed.
func prerequisitesOf(step shard.MoveStep, atHome, published bool) prerequisites {
	switch {
	case atHome && step == shard.MoveEnlist, step == shard.MoveExpect:
		return prerequisites{catalog: allStandbys}
	case atHome && (step == shard.MovePublish || published):
		return prerequisites{from: allStandbys, catalog: allStandbys}
	case atHome:
		return prerequisites{}
	case step == shard.MoveClean:
		return prerequisites{to: allStandbys, catalog: allStandbys}
	case step == shard.MoveForget:
		return prerequisites{from: allStandbys}
	case step == shard.MoveHold, step == shard.MoveDone && published:
		return prerequisites{from: allStandbys, to: allStandbys}
	case step == shard.MoveGive, step == shard.MovePublish, step == shard.MoveRestore, step == shard.MoveDone:
		return prerequisites{to: syncStandbys}
	case step == shard.MoveWipe:
		return prerequisites{from: syncStandbys}
	}
	return prerequisites{}
}

// proof establishes that what servers had committed when it first asked them survives a failover. Its methods return
// why that is not so yet, with the cure, and are called until they return nothing. It is for one goroutine.
type proof struct {
	tracker *standby.Tracker
	marks   map[string]standby.Mark      // by server
	reached map[string][]standby.Standby // by server, once they all have its mark
}

func newProof(tracker *standby.Tracker) *proof {
	return &proof{tracker, map[string]standby.Mark{}, map[string][]standby.Standby{}}
}

// ofShard needs the session through which the caller has read what it relies on.
func (p *proof) ofShard(ctx context.Context, name string, conn *pgx.Conn, d durability) (why string, err error) {
	ctx, cancel := context.WithTimeout(ctx, syncTimeout)
	defer cancel()
	switch d {
	case syncStandbys:
		err = pgpool.AwaitDurable(ctx, conn)
	case allStandbys:
		why, err = p.ofServer(ctx, "shard "+name, conn)
	}
	if err != nil {
		return "", &shardError{name, err}
	}
	return why, nil
}

// ofCatalog covers the topology that this sidecar acts by.
func (p *proof) ofCatalog(ctx context.Context, deps Deps) (why string) {
	want := deps.Ring().Epoch
	journal, err := deps.Journal(ctx)
	if err == nil {
		err = journal.OnSession(ctx, func(ctx context.Context, conn *pgx.Conn, epoch uint64) (err error) {
			if epoch != 0 && epoch < want {
				why = fmt.Sprintf("the catalog has gone back from epoch %d to %d: see ringside status", want, epoch)
				return nil
			}
			why, err = p.ofServer(ctx, "the catalog", conn)
			return err
		})
	}
	if err != nil {
		return fmt.Sprintf("%v: bring the catalog back; %s", err, syncCure)
	}
	return why
}

func (p *proof) ofServer(ctx context.Context, server string, conn *pgx.Conn) (why string, err error) {
	mark, marked := p.marks[server]
	if !marked {
		if mark, err = standby.NewMark(ctx, conn); err != nil {
			return "", err
		}
		p.marks[server] = mark
	}
	all, timeline, err := p.tracker.List(ctx, conn, server)
	if err != nil {
		return "", err
	}
	if timeline != mark.Timeline {
		delete(p.marks, server)
		return server + " has just failed over", nil
	}
	for _, s := range all {
		if s.Flushed < mark.Position {
			return s.Reason(server, mark.Position), nil
		}
	}
	p.reached[server] = all
	return "", nil
}

// stepProof is the proof that a part's next step waits for. It outlasts the driver's looks at the shards, or a standby
// with a steady lag would never reach its marks.
type stepProof struct {
	*proof
	step     shard.MoveStep
	sessions int
	why      string // the last reason to wait
}

// requireDurable returns shard.ErrMoveState, after a pause, until the prerequisites of a step are met.
func (p *part) requireDurable(ctx context.Context, step shard.MoveStep) error {
	need := prerequisitesOf(step, p.atHome(), p.publication.published)
	if need == (prerequisites{}) {
		return nil
	}
	if step == shard.MoveClean && !p.deps.Ring().has(p.spec.NewPart) { // the catalog has lost the new map
		p.publication.repeat()
		return cmp.Or(wait.Sleep(ctx, standbyPoll), shard.ErrMoveState)
	}
	if sessions := p.sessions(); p.pending.step != step || p.pending.sessions != sessions {
		p.pending = stepProof{proof: newProof(p.standbys), step: step, sessions: sessions}
	}
	why, err := p.pending.ofShard(ctx, p.spec.From, p.from.conn, need.from)
	if why == "" && err == nil {
		why, err = p.pending.ofShard(ctx, p.spec.To, p.to.conn, need.to)
	}
	if why == "" && err == nil && need.catalog != noStandbys {
		why = p.pending.ofCatalog(ctx, p.deps)
	}
	if err != nil {
		return err
	}
	if why != "" {
		p.pending.why = why
		p.holdUp(why)
		return cmp.Or(wait.Sleep(ctx, standbyPoll), shard.ErrMoveState)
	}
	if p.pending.why != "" {
		p.holdUp("")
	}
	if step == shard.MoveHold {
		p.cutOver.watchStandbys(p.pending.reached["shard "+p.spec.From])
	}
	p.pending = stepProof{}
	return nil
}

// awaitShards waits until what the named shards have committed survives a failover.
func (w *TableWork) awaitShards(ctx context.Context, d durability, names ...string) error {
	p := newProof(&w.mover.standbys)
	for _, name := range names {
		err := w.await(ctx, func() (string, error) { return p.ofShard(ctx, name, w.conns[name], d) })
		if errors.Is(err, context.DeadlineExceeded) {
			return fmt.Errorf("%w: %s", err, syncCure)
		} else if err != nil {
			return err
		}
	}
	return nil
}

// awaitBeforeGuard waits for the standbys that a distribution will need, while the table still takes all writes.
func (w *TableWork) awaitBeforeGuard(ctx context.Context) error {
	if may, err := w.mayDistribute(ctx); !may {
		return err
	}
	if err := w.awaitShards(ctx, allStandbys, append(w.owners(), w.Home)...); err != nil {
		return err
	}
	return w.awaitCatalog(ctx)
}

// awaitCatalog waits until the record of the present step survives a failover.
func (w *TableWork) awaitCatalog(ctx context.Context) error {
	p := newProof(&w.mover.standbys)
	return w.await(ctx, func() (string, error) { return p.ofCatalog(ctx, w.mover.deps), nil })
}

// await asks until there is no reason to wait, and shows the reason to operators meanwhile.
func (w *TableWork) await(ctx context.Context, ask func() (why string, err error)) error {
	defer w.mover.tableStall.Store(nil)
	for since, noted := time.Now(), ""; ; {
		why, err := ask()
		if err != nil {
			return err
		}
		if w.Table != "" && why != noted && time.Since(since) > reportEvery {
			noted = why
			w.mover.tableStall.Store(&Stall{Table: w.Table, Why: why, Since: since})
			w.mover.NoteWaiting(ctx, w.TableChange, why)
		}
		if why == "" {
			return nil
		}
		if wait.Sleep(ctx, standbyPoll) != nil {
			return errors.New(why)
		}
	}
}
