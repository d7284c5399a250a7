package pgwire

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"slices"
	"time"

	"ringside/internal/sql/bind"
	"ringside/shard/origin"
	"ringside/sidecar/topology"
)

const (
	// maxClaims is how many keys a transaction remembers one by one.
	maxClaims = 64
	// recheckAfter is how long a check covers the statement behind it. It is well below the time for which a move
	// leaves the rows on their former owner.
	recheckAfter = time.Second
)

var (
	servesKeyStatement   = ownStatement(origin.ServesKeySQL)
	servesKeysStatement  = ownStatement(origin.ServesKeysSQL)
	servesAllStatement   = ownStatement(origin.ServesAllSQL)
	servedSinceStatement = ownStatement(origin.ServedSinceSQL)
	servesEpochStatement = ownStatement(origin.ServesEpochSQL)
	guardNowStatement    = ownStatement(origin.GuardNowSQL)
	guardPassesStatement = ownStatement(origin.GuardPassesSQL)
)

// claims are the keys that a transaction relies on one shard to own.
type claims struct {
	keys  []bind.Key
	texts []byte // of the keys
	many  bool   // there are more keys than these
	all   bool
	since *topology.Topology // when the transaction got its session
}

func (c *claims) reset(since *topology.Topology) {
	*c = claims{keys: c.keys[:0], texts: spare(c.texts), since: since}
}

func (c *claims) add(keys []bind.Key) {
	for _, key := range keys {
		switch {
		case slices.ContainsFunc(c.keys, func(k bind.Key) bool { return bytes.Equal(k.Text, key.Text) }):
		case len(c.keys) == maxClaims:
			c.many = true
			return
		default:
			c.texts = append(c.texts, key.Text...)
			c.keys = append(c.keys, bind.Key{Text: c.texts[len(c.texts)-len(key.Text):], Vnode: key.Vnode})
		}
	}
}

// lost reports whether t has taken from a shard something that the transaction claims, or may claim.
func (c *claims) lost(t *topology.Topology, shard string) bool {
	switch {
	case t == c.since:
		return false
	case c.all:
		return !t.HomeOwnsAll()
	case c.many:
		return mayHaveGiven(shard, c.since, t)
	}
	return slices.ContainsFunc(c.keys, func(key bind.Key) bool {
		owner := ownerOf(t, key)
		return owner != shard && owner != ownerOf(c.since, key)
	})
}

// mayHaveGiven reports whether a shard may own fewer keys under after than under before.
func mayHaveGiven(shard string, before, after *topology.Topology) bool {
	owned := after.Owned(shard)
	return !slices.Equal(after.Overrides, before.Overrides) ||
		slices.ContainsFunc(before.Owned(shard), func(vnode uint16) bool {
			_, still := slices.BinarySearch(owned, vnode)
			return !still
		})
}

// sendCheck puts a statement's ownership check ahead of it. If the check fails, the server skips the statement, which
// would find an old row or none. The guard cannot do that: it sees only rows that are changed.
func (w *worker) sendCheck(be *backend, p placement) {
	claims, t := &be.claims, w.e.deps.Topology.Current()
	switch p.check {
	case checkNothing:
		return
	case checkHome:
		// Sharding a table waits until every confirmation of an earlier view has expired.
		if _, asked := w.e.deps.Shards.Confirmation(be.shard).View(); w.e.loop.Now().Sub(asked) > w.e.cfg.ViewTTL {
			be.run(servesEpochStatement, int8Argument(t.Epoch), verify)
		}
		return
	case checkAll:
		claims.all = true
		be.run(servesAllStatement, noArguments, verify)
	case checkKeys:
		claims.add(p.keys)
		w.checkKeys(be, p.keys)
	}
	if w.batch.checked.IsZero() {
		w.batch.checked = w.e.loop.Now()
	}
}

func (w *worker) checkKeys(be *backend, keys []bind.Key) {
	if len(keys) == 1 {
		vnode := [4]byte{2: byte(keys[0].Vnode >> 8), 3: byte(keys[0].Vnode)}
		w.scratch = appendArguments(w.scratch[:0], vnode[:], keys[0].Text)
		be.run(servesKeyStatement, w.scratch, verify)
		return
	}
	vnodes, texts := make([][]byte, len(keys)), make([][]byte, len(keys))
	for i, key := range keys {
		vnodes[i], texts[i] = binary.BigEndian.AppendUint32(nil, uint32(key.Vnode)), key.Text
	}
	be.run(servesKeysStatement, appendArguments(nil, binaryArray(oidInt4, vnodes), binaryArray(oidBytea, texts)), verify)
}

func int8Argument(n uint64) []byte {
	return appendArguments(nil, binary.BigEndian.AppendUint64(nil, n))
}

// sendRecheck checks all claims of the transaction again.
func (w *worker) sendRecheck(be *backend) {
	claims := &be.claims
	if claims.many && claims.lost(w.e.deps.Topology.Current(), be.shard) {
		be.fail(conflict(be.shard, "rows have left the shard during the transaction"), w.c.statements.version())
	}
	if claims.all {
		be.run(servesAllStatement, noArguments, verify)
	}
	if len(claims.keys) > 0 {
		w.checkKeys(be, claims.keys)
	}
}

// confirm settles a session, and checks again if its statements have taken long:
//
//  1. The check passes. The statement waits for a lock.
//  2. The key moves, and the mover deletes its rows here.
//  3. The statement takes its snapshot, and finds no row.
func (w *worker) confirm(be *backend) error {
	if err := w.settle(be); err != nil {
		return err
	}
	checked := w.batch.checked
	if checked.IsZero() || w.e.loop.Now().Sub(checked) <= recheckAfter {
		return nil
	}
	w.batch.checked = time.Time{}
	return w.servedSince(be, checked)
}

// servedSince returns nil if the shard has owned the transaction's claims from a time until now.
func (w *worker) servedSince(be *backend, then time.Time) error {
	age := w.e.loop.Now().Sub(then) + recheckAfter // with a margin for the way there
	w.sendRecheck(be)
	be.run(servedSinceStatement, int8Argument(uint64(age.Milliseconds())), verify)
	return w.settle(be)
}

// confirmChanges returns a conflict if rows that the transaction has changed or locked have left their shard. It
// follows the placing of each statement, since the guard waits for COMMIT:
//
//  1. The transaction updates a row on s1.
//  2. The row moves to s2, which gets its committed version.
//  3. The transaction reads the row on s2, and misses its own change.
//
// The claims do not name every changed row, so a shard that may have given rows away is asked.
func (w *worker) confirmChanges() error {
	tx, t := w.c.tx, w.e.deps.Topology.Current()
	if tx.confirmed == t || tx.backend == nil {
		tx.confirmed = t
		return nil
	}
	before := cmp.Or(tx.confirmed, tx.backend.claims.since)
	for _, be := range tx.sessions() {
		moved := be.lostClaims(t)
		// Sharding a table takes rows from the home shard, which keeps its vnodes.
		if !moved && be.effects.Has(bind.Writes) && tx.open() &&
			(mayHaveGiven(be.shard, before, t) || !slices.Equal(before.Tables(), t.Tables())) {
			passes, err := w.fetch(be, guardPassesStatement)
			if err != nil {
				return err
			}
			moved = passes[0][0][0] == 0
		}
		if moved {
			return rowsMoved(be)
		}
	}
	tx.confirmed = t
	return nil
}

// lostClaims reports whether the transaction has changed or locked rows in be, and t takes claims from its shard.
func (be *backend) lostClaims(t *topology.Topology) bool {
	return be.effects.Has(bind.Writes|bind.Locks) && be.claims.lost(t, be.shard)
}

func rowsMoved(be *backend) error { return conflict(be.shard, "rows of the transaction have moved") }

// abandonIfMoved rolls back an idle transaction whose rows have left their shard. It could not commit, and its row
// locks would keep the mover from deleting those rows. It also notices that a session of the transaction has ended.
func (w *worker) abandonIfMoved() {
	if w.primary() == nil {
		return
	}
	for _, be := range w.c.tx.sessions() {
		switch {
		case be.lost != nil:
			w.abandon(be.lost)
			return
		case be.lostClaims(w.e.deps.Topology.Current()):
			w.abandon(rowsMoved(be))
			return
		}
	}
	if w.c.tx.failed {
		return // its sessions may run no statement before ROLLBACK TO
	}
	if err := w.confirmChanges(); err != nil {
		w.abandon(err)
	}
}
