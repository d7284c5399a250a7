package exec

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/each"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/shard/origin"
	"ringside/sidecar/topology"
)

// This file writes reference tables. The client's statement runs on the home shard alone, where a trigger notes the
// rows that it changes. The sidecar then carries those to the copies, in chunks that it does not look into.

var (
	writeReferencesStatement = wire.Own(origin.WriteReferencesSQL)
	stageReferencesStatement = wire.Own(origin.StageReferencesSQL)
	applyReferencesStatement = wire.Own(origin.ApplyReferencesSQL)
	resendReferenceStatement = wire.Own(origin.ResendReferenceSQL)
	tryReferencesStatement   = wire.Own("select ringside.try_references(pg_catalog.current_setting('lock_timeout'))")
	awaitCopiesStatement     = wire.Own("select ringside.await_copies()")
)

// writeReference takes no session on another shard before the statement has its locks on the home shard. So writers of
// one row queue there, where the server sees their deadlocks, and hold one session each meanwhile.
func (x *Execution) writeReference() error {
	if _, err := x.Sessions.Switch(x.home.Shard()); err != nil {
		return err
	}
	if err := x.Sequences.Check(x.home); err != nil { // its defaults may call nextval
		return err
	}
	x.home.Affect(x.statement.Plan.Effects)
	for held := x.holds; ; x.holds = held {
		w := &referenceWrite{Execution: x, hasChildren: len(x.schema.Parents()) > 0}
		if x.repeats || w.hasChildren {
			w.saved = save([]Session{x.home})
		}
		if err := w.run(); !errors.Is(err, errYielded) {
			return err
		}
		x.Close()
		if err := x.Task.Interrupted(); err != nil {
			return err
		}
	}
}

var errYielded = errors.New("the write of a reference table has waited for a copy, and is undone")

// referenceWrite is one attempt to write reference tables. It yields to locks on the copies, as parents.go explains.
type referenceWrite struct {
	*Execution
	hasChildren bool // a sharded table refers to a reference table

	saved    *savepoint     // nil: the attempt cannot be undone
	withheld []wire.Message // the client's rows, while it can
	size     int            // of those rows
}

func (w *referenceWrite) run() error {
	tag, err := w.writeOriginals()
	if isOutdated(err) && w.repeats {
		w.abandon()
		return cmp.Or(w.saved.rollBack(w.Sessions), errRowsChanged)
	}
	if err != nil {
		return err
	}
	w.finish(tag)
	if strings.HasPrefix(tag, "COPY") { // its data has passed
		if err := w.keep(); err != nil {
			return err
		}
	}
	if err := w.replicate(); err != nil {
		return err
	}
	return w.keep()
}

func (w *referenceWrite) writeOriginals() (tag string, _ error) {
	w.home.Post(writeReferencesStatement, wire.NoArguments)
	if w.described.description == nil && len(w.arguments.Values) == 0 && w.sink == nil {
		return w.relayAtHome()
	}
	return w.emitAtHome(w.withhold)
}

func (w *referenceWrite) withhold(row wire.Message) error {
	if w.saved == nil {
		return w.emit(row)
	}
	w.withheld = append(w.withheld, bytes.Clone(row))
	w.size += len(row)
	if w.size > maxReadAhead {
		return w.keep()
	}
	return w.holdRows(len(row))
}

// keep makes the attempt the last one.
func (w *referenceWrite) keep() error {
	if w.saved == nil {
		return nil
	}
	w.saved.releaseLater()
	w.saved = nil
	return w.emitAll(w.withheld)
}

// emitAtHome runs the client's statement on the home shard, gives emit its rows, and returns its tag.
func (x *Execution) emitAtHome(emit func(wire.Message) error) (string, error) {
	c, err := x.submit(x.home, request(string(x.statement.SQL), x.arguments, x.formats))
	for err == nil {
		var row wire.Message
		if row, err = x.next(c); err == nil && row == nil {
			return c.tag, nil
		}
		if err == nil {
			err = emit(row)
		}
	}
	return "", err
}

// relayAtHome is emitAtHome for a statement without parameters and rows, which may be a COPY.
func (x *Execution) relayAtHome() (string, error) {
	if err := x.Client.Relay(x.home, x.statement); err != nil {
		return "", err
	}
	complete := x.Client.Output().TakePending().Body() // the execution gives its own, when the copies have followed
	return string(complete.Text()), nil
}

// Resend gives all copies of some reference tables the home shard's rows. It leaves every session settled.
func Resend(env Env, home Session, st *Statement, t *topology.Topology, tables [][]byte) error {
	home.Post(writeReferencesStatement, wire.NoArguments)
	for _, table := range tables {
		home.Post(resendReferenceStatement, wire.BinaryArguments(table))
	}
	x := &Execution{Env: env, home: home, statement: st, effects: st.Plan.Effects, topology: t}
	w := &referenceWrite{Execution: x}
	if err := w.replicate(); err != nil {
		x.abandon()
		return err
	}
	x.Close()
	return x.Sessions.SettleAll()
}

// replicate makes the changes that the home shard has noted in every copy.
func (w *referenceWrite) replicate() error {
	var take wire.Arguments
	take.Add(0, wire.BinaryFormat, wire.Array(wire.OIDBytea, w.topology.References()))
	take.Add(0, wire.BinaryFormat, wire.Array(wire.OIDBytea, w.otherOwners()))
	chunks, err := w.submit(w.home, request(origin.TakeReferencesSQL, take, []int16{wire.BinaryFormat}))
	if err != nil {
		return err
	}
	var staged []Session
	for {
		row, err := w.next(chunks)
		if err != nil {
			return err
		}
		if row == nil {
			return w.applyStaged(staged)
		}
		values := row.Values(nil)
		copies, err := w.stage(values[0], values[1])
		if err != nil {
			return err
		}
		staged = each.AppendNew(staged, copies...)
	}
}

// stage sends a chunk to the listed shards, and returns their sessions. It waits while one of them does not read.
func (w *referenceWrite) stage(listed, chunk []byte) ([]Session, error) {
	shards, err := CopyShards(w.Sessions.Topology(), listed)
	if err != nil {
		return nil, err
	}
	copies, err := w.enlist(shards...)
	if err != nil {
		return nil, err
	}
	if w.saved != nil {
		w.saved.extend(copies)
	}
	arguments := wire.BinaryArguments(chunk)
	for _, session := range copies {
		if err := w.Sessions.Wait(func() bool { return !session.Full() }); err != nil {
			return nil, err
		}
		session.Post(stageReferencesStatement, arguments)
	}
	return copies, nil
}

// applyStaged changes the copies. Unless sharded rows refer to them, the home shard's locks have ordered all writers.
func (w *referenceWrite) applyStaged(copies []Session) error {
	if w.hasChildren {
		return w.applyInTurn(copies)
	}
	return w.applyAtOnce(copies...)
}

func (w *referenceWrite) applyAtOnce(copies ...Session) (first error) {
	for _, session := range copies {
		session.Post(applyReferencesStatement, wire.NoArguments)
		session.Submit()
	}
	for _, session := range copies {
		first = cmp.Or(first, w.settleCopy(session))
	}
	return first
}

// applyInTurn keeps the order of lockorder.go.
func (w *referenceWrite) applyInTurn(copies []Session) error {
	for _, session := range copies {
		if err := w.applyOrYield(session); err != nil {
			return err
		}
	}
	return nil
}

func (w *referenceWrite) applyOrYield(session Session) error {
	if w.saved == nil {
		return w.applyAtOnce(session)
	}
	applied, err := w.open(session, Request{Statement: tryReferencesStatement, Arguments: wire.NoArguments})
	if err != nil {
		return err
	}
	if err := w.settleCopy(session); err != nil || wire.IsTrue(applied.pop().Values(nil)[0]) {
		return err
	}
	return cmp.Or(w.yield(session), errYielded)
}

func (w *referenceWrite) settleCopy(session Session) error {
	err := w.Sessions.Settle(session)
	if pg, ok := errors.AsType[*pgconn.PgError](err); ok && pg.Code == sqlerr.WrongState {
		pg.Message = fmt.Sprintf("shard %s: %s", session.Shard(), pg.Message)
	}
	return err
}

// yield undoes the attempt. Before it does so in the session that is blocked, it waits for the locks there.
func (w *referenceWrite) yield(blocked Session) error {
	if err := w.Sessions.SettleAll(); err != nil {
		return err
	}
	waiting := w.saved.split(blocked)
	if err := w.saved.rollBack(w.Sessions); err != nil {
		return err
	}
	blocked.Post(awaitCopiesStatement, wire.NoArguments)
	if err := w.Sessions.Settle(blocked); err != nil {
		return err
	}
	return waiting.rollBack(w.Sessions)
}

// otherOwners returns the shards that have rows, but for the home shard.
func (x *Execution) otherOwners() []string {
	return slices.DeleteFunc(ShardsWith(x.topology, nil), func(name string) bool { return name == x.home.Shard() })
}

// CopyShards decodes the home shard's list of the shards that have copies, into the order in which transactions take
// their sessions. A shard that t lacks is a conflict: to leave it out would make its copy stale.
func CopyShards(t *topology.Topology, listed []byte) (shards []string, err error) {
	if err := json.Unmarshal(listed, &shards); err != nil {
		return nil, fmt.Errorf("the list of shards with reference tables: %w", err)
	}
	for _, name := range shards {
		if t.ShardIndex(name) < 0 {
			return nil, sqlerr.Conflict(t.Home(), "shard %s has reference tables, and the sidecar does not know it yet", name)
		}
	}
	slices.Sort(shards)
	return shards, nil
}
