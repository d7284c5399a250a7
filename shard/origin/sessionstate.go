package origin

import (
	"context"
	"sync"
	"time"

	"ringside/internal/schema"
	"ringside/internal/sql/bind"
	"ringside/internal/wait"
)

// All clients of the Redis port share the pool's sessions. So if a table's code may leave a lock, a setting or other
// state in a session, the session is cleaned after each write or load of that table. The shard's catalogs tell for
// which tables that is needless. They are read in the background, and until then every table with code is cleaned
// after.

// stateVerdicts has, by table, whether its code may leave state. It is safe for concurrent use.
type stateVerdicts struct {
	wanted  wait.Trigger // a verdict is missing, or older than its table's description
	byTable sync.Map     // of stateVerdict, by the name that keyspaces give
}

// stateVerdict is what the catalogs have said of one table.
type stateVerdict struct {
	onWrite, onRead bool
	code            codeKinds // of the description that it was made for
	asked           time.Time // before the catalogs were read
}

// codeKinds is what a table's description shows of its code. A verdict holds only while that stays the same.
type codeKinds struct {
	oid                    uint32
	triggered              events
	runsCode, rules, reads bool
}

func (t *table) codeKinds() codeKinds {
	return codeKinds{t.oid, t.reach.Triggered, t.reach.RunsCode, t.rules, t.secured || t.kind == "v"}
}

func (k codeKinds) exist() bool { return k.runsCode || k.rules || k.reads }

// of returns whether a write and a load of t may leave state in their session. It does not wait.
func (v *stateVerdicts) of(t *table) (onWrite, onRead bool) {
	code := t.codeKinds()
	if !code.exist() {
		return false, false
	}
	stored, _ := v.byTable.Load(t.name)
	known, _ := stored.(stateVerdict)
	if known.asked.Before(t.asked) {
		v.wanted.Wake()
	}
	if known.code != code {
		return true, code.reads
	}
	return known.onWrite, known.onRead && code.reads
}

// writeLeavesState reports whether a write of t may leave state in its session.
func (p *pool) writeLeavesState(t *table) bool {
	onWrite, _ := p.verdicts.of(t)
	return onWrite
}

// loadLeavesState reports the same of a load.
func (p *pool) loadLeavesState(t *table) bool {
	if !t.codeKinds().reads {
		return false
	}
	_, onRead := p.verdicts.of(t)
	return onRead
}

// keepVerdicts renews the verdicts when one is wanted, until the context or the pool ends.
func (p *pool) keepVerdicts(ctx context.Context) {
	var last *schema.Snapshot
	var bound *bind.Schema // of last
	for {
		select {
		case <-ctx.Done():
			return
		case <-p.stop:
			return
		case <-p.verdicts.wanted:
		}
		asked := time.Now()
		if snapshot, err := p.watcher.RefreshUntracked(ctx, p.name); err == nil {
			if snapshot != last {
				last, bound = snapshot, bind.NewSchema(snapshot.Snapshot, nil)
			}
			p.renewVerdicts(bound, asked)
		} else {
			p.log.Debug("the code of the keyspaces' tables was not read", "shard", p.name, "error", err)
		}
		// The tables' descriptions are renewed one by one, and each would call for a reading.
		if wait.Sleep(ctx, max(time.Second, time.Since(asked))) != nil {
			return
		}
	}
}

// renewVerdicts decides for the tables that were described before the catalogs were asked for bound. If direct DDL has
// made a table's code leave state, it also closes the sessions, in which that code may have run.
func (p *pool) renewVerdicts(bound *bind.Schema, asked time.Time) {
	for _, name := range tableNames(p.keyspaces()) {
		t := p.knownTable(name)
		if t == nil || t.asked.After(asked) {
			continue
		}
		next := stateVerdict{code: t.codeKinds(), asked: asked}
		next.onWrite, next.onRead = bound.ChangesSession(t.oid)
		stored, _ := p.verdicts.byTable.Swap(name, next)
		if was, _ := stored.(stateVerdict); was.code == next.code &&
			(next.onWrite && !was.onWrite || next.onRead && !was.onRead) {
			p.sessions.Reset()
		}
	}
}
