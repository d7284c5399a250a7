package mover

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/check"
	"ringside/internal/display"
	"ringside/internal/each"
	"ringside/internal/wait"
)

// This file compares the copies of reference tables with the home shard's rows.

const (
	// keysShown is how many keys are named of each kind of difference.
	keysShown = 3
	// quietWithin bounds the wait for a moment in which no write of a reference table is under way.
	quietWithin = 10 * time.Second
	// settleWithin bounds the part of it in which new writes wait.
	settleWithin = time.Second
)

func (r replica) checksums(ctx context.Context, t *reference) (home, there checksum, err error) {
	if home, err = r.home.checksum(ctx, t); err == nil {
		there, err = r.to.checksum(ctx, t)
	}
	return home, there, err
}

func (s shardSession) checksum(ctx context.Context, t *reference) (checksum, error) {
	sum, err := t.allRows().checksum(ctx, s.conn)
	return sum, onShardError(s.name, err)
}

// keySample counts rows, and keeps the keys of the first ones.
type keySample struct {
	count int64
	keys  []string
}

func (s *keySample) add(key []byte) {
	if s.count++; len(s.keys) < keysShown {
		s.keys = append(s.keys, string(key))
	}
}

// rowDifference is how a copy differs from the home shard's rows.
type rowDifference struct{ missing, extra, changed keySample }

// String is empty if nothing differs.
func (d rowDifference) String() string {
	var parts []string
	describe := func(s keySample, what string) {
		if s.count > int64(len(s.keys)) {
			s.keys = append(slices.Clone(s.keys), "...")
		}
		if s.count > 0 {
			parts = append(parts, fmt.Sprintf("%d %s, key %s", s.count, what, strings.Join(s.keys, " ")))
		}
	}
	describe(d.missing, "missing")
	describe(d.extra, "extra")
	describe(d.changed, "with other values")
	return strings.Join(parts, "; ")
}

// keyedHash is a row's key and its hash.
type keyedHash struct {
	key  []byte
	hash int64
}

// compareSorted compares two sequences of rows that are sorted by the bytes of their keys. Each function returns nil
// after its last row. Pure.
func compareSorted(home, there func() *keyedHash) (d rowDifference) {
	for a, b := home(), there(); a != nil || b != nil; {
		switch {
		case b == nil || a != nil && bytes.Compare(a.key, b.key) < 0:
			d.missing.add(a.key)
			a = home()
		case a == nil || !bytes.Equal(a.key, b.key):
			d.extra.add(b.key)
			b = there()
		default:
			if a.hash != b.hash {
				d.changed.add(a.key)
			}
			a, b = home(), there()
		}
	}
	return d
}

// differing compares a table row by row, in constant memory.
func (r replica) differing(ctx context.Context, t *reference) (rowDifference, error) {
	all := t.allRows()
	sql := all.selecting(`pg_catalog.convert_to(`+rowText("", t.Key)+`, 'UTF8'), `+all.hash()) + ` order by 1`
	reader := func(rows pgx.Rows) func() *keyedHash {
		return func() *keyedHash {
			if row := new(keyedHash); rows.Next() && rows.Scan(&row.key, &row.hash) == nil {
				return row
			}
			return nil
		}
	}
	home, _ := r.home.conn.Query(ctx, sql, pgx.QueryExecModeExec) // Err has the errors, also those of Scan
	defer home.Close()
	there, _ := r.to.conn.Query(ctx, sql, pgx.QueryExecModeExec)
	defer there.Close()
	d := compareSorted(reader(home), reader(there))
	return d, errors.Join(onShardError(r.home.name, home.Err()), onShardError(r.to.name, there.Err()))
}

// verifyCopies returns the faults of the reference tables.
func (m *Mover) verifyCopies(ctx context.Context, r Ring) (faults []string) {
	if len(r.References) == 0 {
		return nil
	}
	for _, name := range r.Shards {
		err := m.deps.withSession(ctx, r.Home, func(home shardSession) error {
			original, err := home.copyStates(ctx, r.References)
			if err != nil || name == r.Home {
				faults = append(faults, homeFaults(name, original)...)
				return err
			}
			return m.deps.withSession(ctx, name, func(to shardSession) error {
				there, err := to.copyStates(ctx, r.References)
				if err != nil {
					return err
				}
				copied, found := copyFaults(name, r.ownsAny(name), original, there)
				differences, err := m.compareCopies(ctx, replica{home, to}, copied)
				faults = slices.Concat(faults, found, differences)
				return err
			})
		})
		if err != nil {
			faults = append(faults, fmt.Sprintf("not all reference tables could be compared: %v", err))
		}
	}
	return each.Distinct(faults)
}

func unattachedReference(shard, table string) string {
	return fmt.Sprintf("shard %s: reference table %s lacks its triggers: run %s", shard, table, referenceCommand(table))
}

func referenceCommand(table string) string { return display.Command("table", "reference", table) }

// homeFaults judges the reference tables on the home shard. Pure.
func homeFaults(name string, states []copyState) (faults []string) {
	for _, s := range states {
		if !s.Exists {
			faults = append(faults, goneReference(s.Table))
		} else if !s.Attached {
			faults = append(faults, unattachedReference(name, s.Table))
		}
	}
	return faults
}

// copyFaults returns the tables of which a shard has a copy, and what it lacks. A shard that owns nothing need not have
// its copies yet. Pure.
func copyFaults(name string, owns bool, home, there []copyState) (copied, faults []string) {
	lacking := withoutCopy(name, home, there)
	for i, s := range there {
		switch {
		case !home[i].Exists:
		case !slices.Contains(lacking, s.Table):
			if copied = append(copied, s.Table); !s.Attached {
				faults = append(faults, unattachedReference(name, s.Table))
			}
		case owns:
			faults = append(faults, fmt.Sprintf(
				"shard %s has no copy of reference table %s: run %s", name, s.Table, referenceCommand(s.Table)))
		}
	}
	return copied, faults
}

// compareCopies compares checksums while writes go on. Only tables that differ then, as those do that were written
// meanwhile, are compared again in snapshots of one moment. The caller must close both sessions afterwards.
func (m *Mover) compareCopies(ctx context.Context, r replica, tables []string) (faults []string, err error) {
	originals, err := r.home.describeReferences(ctx, tables)
	if err != nil {
		return nil, err
	}
	there, err := r.to.describeReferences(ctx, tables)
	if err != nil {
		return nil, err
	}
	copies := there.tables
	var suspects []reference
	for i := range copies {
		one := check.Layout{Reference: there.layout.Reference[i : i+1]}
		if found := check.Differences(originals.Shard, there.Shard, one); len(found) > 0 {
			faults = append(faults, "reference "+found[0].String())
			continue
		}
		want, have, err := r.checksums(ctx, &copies[i])
		if err != nil {
			return faults, err
		}
		if want != have {
			suspects = append(suspects, copies[i])
		}
	}
	if len(suspects) == 0 {
		return faults, nil
	}
	defer m.watch(ctx, r.home)()
	defer m.watch(ctx, r.to)()
	if err := m.snapshotBoth(ctx, r, suspects); err != nil {
		return faults, err
	}
	for _, t := range suspects {
		d, err := r.differing(ctx, &t)
		if err != nil {
			return faults, err
		}
		if rows := d.String(); rows != "" {
			faults = append(faults, fmt.Sprintf("shard %s: rows of reference table %s differ from those on shard %s (%s): "+
				"run %s", r.to.name, t.Name, r.home.name, rows, referenceCommand(t.Schema+"."+t.Relation)))
		}
	}
	return faults, nil
}

// snapshotBoth leaves both sessions in transactions that see the same writes of the tables. Writers wait only until the
// snapshots are taken.
func (m *Mover) snapshotBoth(ctx context.Context, r replica, tables []reference) error {
	ctx, cancel := context.WithTimeout(ctx, quietWithin)
	defer cancel()
	return m.deps.withSession(ctx, r.home.name, func(gate shardSession) error {
		if err := gate.lockReferencesOrTell(ctx); err != nil {
			return err
		}
		if err := r.to.awaitWriters(ctx, tables); err != nil {
			return err
		}
		// The lock keeps TRUNCATE away, which a snapshot does not hide.
		begin := fmt.Sprintf(`begin isolation level repeatable read read only; lock table %s in access share mode;
%s; select`, strings.Join(quotedNames(tables), ", "), longTransactionSQL)
		if err := errors.Join(r.home.exec(ctx, begin), r.to.exec(ctx, begin)); err != nil {
			return err
		}
		return gate.exec(ctx, `commit`) // fails if the lock was lost meanwhile
	})
}

const writersSQL = `select array(select coalesce(l.pid, 0) from pg_catalog.pg_locks l
where l.database = ` + databaseSQL + ` and l.granted and l.mode = 'RowExclusiveLock'
	and l.relation = any($1::text[]::regclass[]::oid[]))`

// awaitWriters waits for the writes that the home shard has committed and this shard has only prepared.
func (s shardSession) awaitWriters(ctx context.Context, tables []reference) error {
	for begun := time.Now(); ; {
		var pids []int32
		if err := s.conn.QueryRow(ctx, writersSQL, quotedNames(tables)).Scan(&pids); err != nil || len(pids) == 0 {
			return onShardError(s.name, err)
		}
		if time.Since(begun) > settleWithin {
			return fmt.Errorf("shard %s: %s is still writing a copy: look again", s.name, processNames(pids))
		}
		if err := wait.Sleep(ctx, pollingPause); err != nil {
			return err
		}
	}
}
