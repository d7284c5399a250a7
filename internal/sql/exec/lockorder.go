package exec

import (
	"ringside/internal/sql/plan/scatter"
	"ringside/internal/sql/wire"
)

// This file has a statement take its row locks shard by shard, in the order of ShardsWith. Two equal statements do not
// deadlock on one server. On all shards at once they would:
//
//  1. A is first on s1, and B on s2.
//  2. A waits on s2 for B, and B on s1 for A.

var mayLockStatement = wire.Own(`select pg_catalog.has_table_privilege($1::pg_catalog.oid, 'select')
	and pg_catalog.has_any_column_privilege($1, 'update')`)

// holdsForTable runs a statement on the home shard that takes the OID of a table, and gives one boolean.
func (x *Execution) holdsForTable(st *wire.Statement, table uint32) (bool, error) {
	row, err := x.rowAtHome(Request{Statement: st, Arguments: wire.BinaryArguments(wire.Int4(table))})
	return err == nil && wire.IsTrue(row[0]), err
}

// writesInTurn reports whether a shard is sent its part only when the previous shard has run its own.
func (s *scattered) writesInTurn() bool {
	return s.prepared.Writes && s.prepared.Locking == scatter.LockWhole && s.barrier == nil
}

// readsInTurn reports whether all shards bind their parts at once, and then run them one after the other.
func (s *scattered) readsInTurn() bool {
	return !s.prepared.Writes && s.prepared.Locking == scatter.LockWhole
}

// awaitLocks waits until a part has locked its rows. A write has done so before its first row. A query locks rows as
// they are fetched, so the sidecar holds them, up to maxGathered bytes. A client that fetches portions locks only those.
func (s *scattered) awaitLocks(c *Cursor) error {
	locksAsFetched := s.follower.moves() || (!s.prepared.Writes && s.fetch == 0)
	if !locksAsFetched {
		return s.Sessions.Wait(c.ready)
	}
	err := s.Sessions.Wait(func() bool {
		if c.done || c.buffered() > maxGathered {
			return true
		}
		c.source.Resume()
		if c.suspended {
			c.execute()
		}
		return false
	})
	if err != nil {
		return err
	}
	return s.holdRows(c.buffered())
}

// lockBeforeBarrier locks the rows of a write that needs the barrier. Such a write must start on all shards at once,
// since a server takes its snapshot only then.
func (s *scattered) lockBeforeBarrier() error {
	p := s.prepared
	if p.LockRows == nil || s.snapshots != byBarrier {
		return nil
	}
	if allowed, err := s.holdsForTable(mayLockStatement, p.Target); !allowed {
		return err
	}
	sql := p.LockRows.Append(nil, &s.fill)
	for _, session := range s.sessions {
		args := s.argumentsOn(session)
		c, err := s.submit(session, Request{Statement: s.statementOf(sql, args.Types), Arguments: args.Encode(nil)})
		if err != nil {
			return err
		}
		if err := s.Sessions.Wait(c.ready); err != nil {
			return err
		}
	}
	return nil
}
