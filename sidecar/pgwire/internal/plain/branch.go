package plain

import (
	"bytes"
	"cmp"
	"slices"
	"time"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
)

// maxKeys bounds the shard keys that one commit admits, and maxUnanswered the attempts of one pipeline. Further writes
// are left to the triggers.
const (
	maxKeys       = 64
	maxUnanswered = 1024
)

// These are step 4 of the package's comment, for a vnode and a key, or arrays of those. $3 says that the guard is known
// to have been off, so that the long way is no cure. If the planner saw the arrays, it would plan each execution anew.
var (
	admitStatement = wire.Own(`select ringside.admit_unguarded($1, $2, $3)
where not exists (select from ringside.plain_vnode p where p.vnode operator(pg_catalog.=) $1)`)
	admitAllStatement = wire.Own(`select ringside.admit_unguarded(k.vnode, k.key, $3)
from (select pg_catalog.unnest((select $1::pg_catalog.int4[])), pg_catalog.unnest((select $2::pg_catalog.bytea[])))
k(vnode, key) where (select true from ringside.plain_vnode p where p.vnode operator(pg_catalog.=) k.vnode) is null`)
)

// Branch has the writes of one transaction in one session that may have skipped triggers. The zero value has none.
type Branch struct {
	keys       []unguardedKey
	unanswered []attempt // the oldest first
	off        *table    // whose triggers may be off; nil: none
	due        bool      // the write is over, so that they must be on before the next statement
	confirmed  []*table  // by step 3, and not used since
	declined   *table    // the last one for which the shard has left them on
}

// unguardedKey is a shard key for which the session was asked to turn the guard off.
type unguardedKey struct {
	vnode, text []byte
	wasOff      bool
	unanswered  int
}

func (k unguardedKey) needsAdmission() bool { return k.wasOff || k.unanswered > 0 }

// attempt is one step 1.
type attempt struct {
	key    int // in Branch.keys; -1 for a home table
	table  *table
	answer *backend.Answer
	end    backend.Position
}

// NoteWrite takes each plain write of the transaction, in whichever session it runs.
func (b *Branch) NoteWrite(w *Write) {
	b.confirmed = slices.DeleteFunc(b.confirmed, func(t *table) bool { return slices.Contains(w.tables, t) })
}

// NoteUndone follows a rollback to a savepoint, which the client may have reached by a failure of step 3.
func (b *Branch) NoteUndone() { b.confirmed = nil }

// SkipGuard sends step 1 for a write of one shard key. reporter is that of Write.Keys. It reports false, and sends
// nothing, if the triggers have to stay on.
func (b *Branch) SkipGuard(be *backend.Backend, w *Write, key bind.Key, reporter string, now time.Time) bool {
	i := slices.IndexFunc(b.keys, func(k unguardedKey) bool { return bytes.Equal(k.text, key.Text) })
	full := i < 0 && len(b.keys) == maxKeys
	if !w.mayBeUnguarded || full || !b.mayTry(be, w, now) {
		return false
	}
	if i < 0 {
		i = len(b.keys)
		b.keys = append(b.keys, unguardedKey{vnode: wire.Int4(uint32(key.Vnode)), text: append([]byte{}, key.Text...)})
	}
	k := &b.keys[i]
	k.unanswered++
	if w.tables[0].hasReporters {
		b.try(be, w, i, k.vnode, k.text, []byte(cmp.Or(reporter, reportsOn)))
	} else {
		b.try(be, w, i, k.vnode, k.text)
	}
	return true
}

// SkipReport is SkipGuard for a home table.
func (b *Branch) SkipReport(be *backend.Backend, w *Write, reporter string, now time.Time) bool {
	if !w.tables[0].onHome || reporter == "" || !b.mayTry(be, w, now) {
		return false
	}
	b.try(be, w, -1, []byte(reporter))
	return true
}

func (b *Branch) mayTry(be *backend.Backend, w *Write, now time.Time) bool {
	b.takeAnswers(be)
	return b.off == nil && len(b.unanswered) < maxUnanswered && !now.Before(w.tables[0].declinedUntil)
}

func (b *Branch) try(be *backend.Backend, w *Write, key int, values ...[]byte) {
	b.off = w.tables[0]
	answer := be.AskToVerify(b.off.off, values...)
	b.unanswered = append(b.unanswered, attempt{key: key, table: b.off, answer: answer, end: be.Next()})
}

// takeAnswers passes over an attempt that has failed or was skipped, since its write has not run.
func (b *Branch) takeAnswers(be *backend.Backend) {
	for len(b.unanswered) > 0 && b.unanswered[0].end <= be.Answering() {
		a := b.unanswered[0]
		b.unanswered = b.unanswered[1:]
		wasOff := a.answer.Done && len(a.answer.Rows[0][0]) > 0
		if a.key >= 0 {
			k := &b.keys[a.key]
			k.unanswered--
			k.wasOff = k.wasOff || wasOff
		}
		if a.answer.Done && !wasOff {
			b.declined = a.table
		}
		if !wasOff && len(b.unanswered) == 0 {
			b.off, b.due = nil, false
		}
	}
}

// EndWrite says that the client has gone on from the last write.
func (b *Branch) EndWrite() { b.due = b.off != nil }

// SendDue precedes whatever the session is sent for the client. It sends step 3, if that is due.
func (b *Branch) SendDue(be *backend.Backend) {
	b.takeAnswers(be)
	if !b.due {
		return
	}
	// A failed transaction can only go back to a savepoint, which is older than step 1.
	if be.Status() != wire.StatusFailed {
		be.Run(b.off.on, wire.NoArguments, backend.Verify)
	}
	if knownOff := len(b.unanswered) == 0; knownOff && !b.off.endsTokens {
		b.confirmed = append(b.confirmed, b.off)
	}
	b.off, b.due = nil, false
}

// Unguarded reports whether SendAdmission would send anything, and whether that depends on answers that are missing.
func (b *Branch) Unguarded(be *backend.Backend) (some, unsure bool) {
	b.takeAnswers(be)
	some = slices.ContainsFunc(b.keys, unguardedKey.needsAdmission)
	return some, some && len(b.unanswered) > 0
}

// SendAdmission sends step 4. The transaction must hold origin.LockGlobal by then. While the shard has yet to say
// whether it has turned the guard off, a move raises RS105, and the caller sends this again when it has the answers.
func (b *Branch) SendAdmission(be *backend.Backend) {
	b.takeAnswers(be)
	var vnodes, texts [][]byte
	for _, k := range b.keys {
		if k.needsAdmission() {
			vnodes, texts = append(vnodes, k.vnode), append(texts, k.text)
		}
	}
	sure := wire.Bool(len(b.unanswered) == 0)
	switch len(vnodes) {
	case 0:
	case 1:
		be.Run(admitStatement, wire.BinaryArguments(vnodes[0], texts[0], sure), backend.Verify)
	default:
		arguments := wire.BinaryArguments(wire.Array(wire.OIDInt4, vnodes), wire.Array(wire.OIDBytea, texts), sure)
		be.Run(admitAllStatement, arguments, backend.Verify)
	}
}

// Stopped learns from a commit that the shard has stopped.
func (b *Branch) Stopped(be *backend.Backend, now time.Time) {
	b.takeAnswers(be)
	if b.declined != nil {
		b.declined.declinedUntil = now.Add(declinedFor)
	}
}
