package mover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"ringside/internal/check"
	"ringside/internal/wait"
	"ringside/shard"
)

// This file keeps the copies of reference tables in step with the shards of the topology, and moves behind them.

// rejectionPause is how long a shard that has rejected its copies is left alone. Each attempt holds up all writers.
const rejectionPause = 30 * time.Second

// longestLook is how long a sidecar may take to call KeepCopies again.
const longestLook = 30 * time.Second

// rejections remembers why shards have rejected rows, which no check before the copy shows. Safe for concurrent use.
type rejections struct {
	mu      sync.Mutex
	byShard map[string]rejection
}

type rejection struct {
	err error
	at  time.Time
}

func (r *rejections) note(name string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.byShard == nil {
		r.byShard = map[string]rejection{}
	}
	r.byShard[name] = rejection{err, time.Now()}
}

// within returns the shard's last rejection, or nil if that is older than the given time.
func (r *rejections) within(name string, age time.Duration) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if last := r.byShard[name]; time.Since(last.at) < age {
		return last.err
	}
	return nil
}

// KeepCopies gives each shard the copies and triggers of reference tables that it lacks, and stops the writes to shards
// that were removed. A shard that fails holds up no other. It does nothing that another sidecar is doing.
func (m *Mover) KeepCopies(ctx context.Context) error {
	r := m.deps.Ring()
	if len(r.References) == 0 {
		return nil
	}
	return m.deps.withSession(ctx, r.Home, func(home shardSession) error {
		original, err := home.copyStates(ctx, r.References)
		if err != nil {
			return err
		}
		var errs []error
		if listsOthers(original, r.Shards) {
			errs = append(errs, m.UnlistRemoved(ctx))
		}
		for _, name := range r.Shards {
			there, err := original, error(nil)
			if name != r.Home {
				there, err = m.deps.copyStatesOn(ctx, name, r.References)
			}
			lacks := name != r.Home && len(withoutCopy(name, original, there)) > 0
			if err == nil && (lacks || slices.ContainsFunc(there, copyState.unattached)) {
				err = m.complete(ctx, r.Home, name)
			}
			if !errors.Is(err, ErrTableWorkTaken) {
				errs = append(errs, err)
			}
		}
		return errors.Join(errs...)
	})
}

func (s copyState) unattached() bool { return s.Exists && !s.Attached }

// listsOthers reports whether the home shard lists a copy on a shard that is not among the given ones. Pure.
func listsOthers(home []copyState, shards []string) bool {
	return slices.ContainsFunc(home, func(s copyState) bool {
		return slices.ContainsFunc(s.Listed, func(name string) bool { return !slices.Contains(shards, name) })
	})
}

func (d Deps) copyStatesOn(ctx context.Context, name string, tables []string) (states []copyState, err error) {
	err = d.withSession(ctx, name, func(s shardSession) error {
		states, err = s.copyStates(ctx, tables)
		return err
	})
	return states, err
}

// latestRing is Ring by the catalog's topology, which reading the placements makes this sidecar act by.
func (d Deps) latestRing(ctx context.Context) (Ring, error) {
	_, err := d.sharded(ctx)
	return d.Ring(), err
}

// UnlistRemoved stops the writes of reference tables to shards that were removed. It reads the topology only when it
// has locked the list. Otherwise:
//
//  1. This sidecar reads a topology.
//  2. A shard is added, and another sidecar gives it its copies and lists them.
//  3. This sidecar takes the shard for a removed one.
func (m *Mover) UnlistRemoved(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, quietWithin)
	defer cancel()
	return m.deps.withSession(ctx, m.deps.Ring().Home, func(home shardSession) error {
		if err := home.lockReferencesOrTell(ctx); err != nil {
			return err
		}
		r, err := m.deps.latestRing(ctx)
		if err != nil {
			return err
		}
		if err := home.exec(ctx, `delete from ringside.reference_copy where shard <> all($1)`, r.Shards); err != nil {
			return err
		}
		return home.exec(ctx, `commit`)
	})
}

// complete gives one shard what it lacks. It needs no shard but that one and the home shard.
func (m *Mover) complete(ctx context.Context, home, name string) error {
	w, err := m.beginTableWork(ctx, TableChange{Home: home}, []string{name}, true)
	if err != nil {
		return err
	}
	defer w.Close(ctx)
	r, err := m.deps.latestRing(ctx) // a table may have been detached before this sidecar got the sessions
	if err != nil {
		return err
	}
	if err := w.attachWhereMissing(ctx, w.session(home), r.References); err != nil || name == home {
		return err
	}
	pair := replica{w.session(home), w.session(name)}
	lacking, err := pair.lacking(ctx, r.References)
	if err != nil {
		return err
	}
	if len(lacking) > 0 {
		if _, err := pair.check(ctx, lacking); err != nil {
			return err // not a rejection: looking again holds up nobody
		}
		if err := m.rejected.within(name, rejectionPause); err != nil {
			return err
		}
		if err := w.copyToOthers(ctx, lacking); err != nil {
			if _, lasting := errors.AsType[*TableError](err); lasting {
				m.rejected.note(name, err)
			}
			return err
		}
		m.log.Info("a shard has got its copies of reference tables", "shard", name, "tables", lacking)
	}
	return w.attachWhereMissing(ctx, w.session(name), r.References)
}

// lacking returns the tables of which the other shard has no copy.
func (r replica) lacking(ctx context.Context, tables []string) ([]string, error) {
	original, err := r.home.copyStates(ctx, tables)
	if err != nil {
		return nil, err
	}
	there, err := r.to.copyStates(ctx, tables)
	return withoutCopy(r.to.name, original, there), err
}

// MissingCopies returns the reference tables of which a shard is known to have no copy, also with an error. That wraps
// a *TableError if KeepCopies cannot give it the copies.
func (m *Mover) MissingCopies(ctx context.Context, name string) ([]string, error) {
	lacking, err := m.deps.missingCopies(ctx, name)
	if err == nil && len(lacking) > 0 {
		err = m.rejected.within(name, rejectionPause+longestLook)
	}
	return lacking, err
}

func (d Deps) missingCopies(ctx context.Context, name string) (lacking []string, err error) {
	r := d.Ring()
	if len(r.References) == 0 || name == r.Home {
		return nil, nil
	}
	err = d.withSession(ctx, r.Home, func(home shardSession) error {
		original, err := home.copyStates(ctx, r.References)
		if err != nil {
			return err
		}
		lacking = withoutCopy(name, original, nil)
		err = d.withSession(ctx, name, func(to shardSession) error {
			there, err := to.copyStates(ctx, r.References)
			if err != nil {
				return err
			}
			if lacking = withoutCopy(name, original, there); len(lacking) > 0 {
				_, err = replica{home, to}.check(ctx, lacking)
			}
			return err
		})
		if i := slices.IndexFunc(original, func(s copyState) bool { return !s.Exists }); i >= 0 && err == nil {
			return &TableError{Missing: true, Reason: goneReference(original[i].Table)}
		}
		return err
	})
	return lacking, err
}

func goneReference(table string) string {
	return fmt.Sprintf("reference table %s was dropped or renamed: run %s", table, check.DetachCommand(table))
}

// copyRefusals says why destinations of a move cannot get their copies of the reference tables.
func (m *Mover) copyRefusals(ctx context.Context, destinations []string) (out []string) {
	for _, name := range destinations {
		_, err := m.MissingCopies(ctx, name)
		if _, lasting := errors.AsType[*TableError](err); lasting {
			out = append(out, fmt.Sprintf("shard %s needs the reference tables first: %v", name, err))
		}
	}
	return out
}

// requireCopies returns a *putOff until the destination has its copies of the reference tables (R3).
func (j *job) requireCopies(ctx context.Context) error {
	ctx, cancel := j.bounded(ctx)
	defer cancel()
	lacking, err := j.deps.missingCopies(ctx, j.spec.To)
	switch _, lasting := errors.AsType[*TableError](err); {
	case lasting:
		return fmt.Errorf("%w: shard %s needs the reference tables first: %v", errTables, j.spec.To, err)
	case err != nil:
		return &putOff{fmt.Sprintf("it is not known whether shard %s has the reference tables: %v", j.spec.To, err)}
	case len(lacking) > 0:
		return &putOff{fmt.Sprintf("shard %s has no copy of reference table %s yet: see ringside table list",
			j.spec.To, strings.Join(lacking, ", "))}
	}
	return nil
}

// awaitCopies is requireCopies for a part that has not begun. After a pause it has the driver look again.
func (j *job) awaitCopies(ctx context.Context) error {
	err := j.requireCopies(ctx)
	if why, later := errors.AsType[*putOff](err); later {
		j.holdUp(why.Error())
		return cmp.Or(wait.Sleep(ctx, afterError), shard.ErrMoveState)
	}
	return err
}
