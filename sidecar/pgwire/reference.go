package pgwire

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/sql/bind"
	"ringside/shard/origin"
	"ringside/sidecar/topology"
)

// This file writes reference tables. The client's statement runs on the home shard alone, where a trigger notes the
// rows that it changes. The engine then carries those to the copies, in chunks that it does not look into.

var (
	writeReferencesStatement = ownStatement(origin.WriteReferencesSQL)
	stageReferencesStatement = ownStatement(origin.StageReferencesSQL)
	applyReferencesStatement = ownStatement(origin.ApplyReferencesSQL)
	beginDefinitionStatement = ownStatement(origin.BeginDefinitionSQL)
	endDefinitionStatement   = ownStatement(origin.EndDefinitionSQL)
	resendReferenceStatement = ownStatement(origin.ResendReferenceSQL)
)

// writeReference takes no session on another shard before the statement has its locks on the home shard. So writers of
// one row queue there, where the server sees their deadlocks, and hold one session each meanwhile.
func (w *worker) writeReference(x *execution) error {
	if _, err := w.attach(x.home.shard); err != nil {
		return err
	}
	if err := w.checkSequences(x.home); err != nil { // its defaults may call nextval
		return err
	}
	x.home.effects |= x.statement.plan.Effects
	x.home.run(writeReferencesStatement, noArguments, discard)
	run := x.emitAtHome
	if x.described.description == nil && len(x.arguments.values) == 0 {
		run = x.relayAtHome
	}
	tag, err := run()
	if err != nil {
		return err
	}
	x.finish(tag)
	return x.replicate()
}

// emitAtHome runs the client's statement on the home shard, emits its rows, and returns its tag.
func (x *execution) emitAtHome() (string, error) {
	c, err := x.open(x.home, x.arguments.request(string(x.statement.sql), x.formats))
	for err == nil {
		var row message
		if row, err = x.next(c); err == nil && row == nil {
			return c.tag, nil
		}
		if err == nil {
			err = x.emit(row)
		}
	}
	return "", err
}

// relayAtHome is emitAtHome for a statement without parameters and rows, which may be a COPY.
func (x *execution) relayAtHome() (string, error) {
	w := x.worker()
	sendQuery(x.home, x.statement.sql, relay)
	if x.statement.plan.Effects.Has(bind.CopyIn) {
		if err := w.copyIn(x.home); err != nil {
			return "", err
		}
	}
	if err := w.settle(x.home); err != nil {
		return "", err
	}
	complete := message(w.out.pending).body() // the execution gives its own, when the copies have followed
	w.out.pending = w.out.pending[:0]
	return string(complete.text()), nil
}

// replicate makes the changes that the home shard has noted in every copy.
func (x *execution) replicate() error {
	var take arguments
	take.add(0, binaryFormat, binaryArray(oidBytea, referenceTables(x.topology)))
	owners := slices.DeleteFunc(shardsWith(x.topology, nil), func(name string) bool { return name == x.home.shard })
	take.add(0, binaryFormat, binaryArray(oidBytea, owners))
	chunks, err := x.open(x.home, take.request(origin.TakeReferencesSQL, []int16{binaryFormat}))
	if err != nil {
		return err
	}
	var staged []*backend
	for {
		row, err := x.next(chunks)
		if err != nil {
			return err
		}
		if row == nil {
			return x.applyStaged(staged)
		}
		body := row.body()
		values := body.values(nil)
		copies, err := x.stage(values[0], values[1])
		if err != nil {
			return err
		}
		for _, be := range copies {
			if !slices.Contains(staged, be) {
				staged = append(staged, be)
			}
		}
	}
}

// stage sends a chunk to the listed shards, and returns their sessions. It waits while one of them does not read.
func (x *execution) stage(listed, chunk []byte) ([]*backend, error) {
	shards, err := copyShards(x.worker().e.deps.Topology.Current(), listed)
	if err != nil {
		return nil, err
	}
	copies, err := x.enlist(shards...)
	if err != nil {
		return nil, err
	}
	arguments := appendArguments(nil, chunk)
	for _, be := range copies {
		if err := x.waitFor(func() bool { return !be.conn.Full() }); err != nil {
			return nil, err
		}
		be.run(stageReferencesStatement, arguments, discard)
	}
	return copies, nil
}

func (x *execution) applyStaged(copies []*backend) (first error) {
	for _, be := range copies {
		be.run(applyReferencesStatement, noArguments, discard)
		be.sync()
	}
	for _, be := range copies {
		err := x.worker().settle(be)
		if pg, ok := errors.AsType[*pgconn.PgError](err); ok && pg.Code == stateWrongState {
			pg.Message = fmt.Sprintf("shard %s: %s", be.shard, pg.Message)
		}
		first = cmp.Or(first, err)
	}
	return first
}

func referenceTables(t *topology.Topology) (names []string) {
	for _, table := range t.Tables() {
		if table.Kind == topology.ReferenceTable {
			names = append(names, table.Name)
		}
	}
	return names
}

// copyShards decodes the home shard's list of the shards that have copies, into the order in which workers take their
// sessions. A shard that t lacks is a conflict: to leave it out would make its copy stale.
func copyShards(t *topology.Topology, listed []byte) (shards []string, err error) {
	if err := json.Unmarshal(listed, &shards); err != nil {
		return nil, fmt.Errorf("the list of shards with reference tables: %w", err)
	}
	for _, name := range shards {
		if t.ShardIndex(name) < 0 {
			return nil, conflict(t.Home(), "shard %s has reference tables, and the sidecar does not know it yet", name)
		}
	}
	slices.Sort(shards)
	return shards, nil
}

// beginDefinition precedes DDL that will run on every shard of t. No table gets a copy until the transaction ends.
func (w *worker) beginDefinition(home *backend, t *topology.Topology) error {
	rows, err := w.fetch(home, beginDefinitionStatement)
	if err == nil {
		_, err = copyShards(t, rows[0][0])
	}
	return err
}

// endDefinition follows that DDL. If it has filled a reference table differently on some shard, as a new column with
// the default now() does, the copies get the home shard's rows.
func (w *worker) endDefinition(home *backend, st *statement, t *topology.Topology) error {
	sessions := w.c.tx.sessions()
	for _, be := range sessions {
		be.rows = nil
		be.run(endDefinitionStatement, noArguments, collect)
	}
	err := w.settleAll(sessions)
	digests := map[string]string{}
	for _, row := range home.rows {
		digests[string(row[0])] = string(row[1])
	}
	var differing [][]byte
	for _, be := range sessions {
		for _, row := range be.rows {
			if digest, ok := digests[string(row[0])]; ok && digest != string(row[1]) {
				delete(digests, string(row[0]))
				differing = append(differing, row[0])
			}
		}
		be.rows = nil
	}
	if err != nil || len(differing) == 0 {
		return err
	}
	home.run(writeReferencesStatement, noArguments, discard)
	for _, table := range differing {
		home.run(resendReferenceStatement, appendArguments(nil, table), discard)
	}
	x := &execution{client: w.c, home: home, statement: st, topology: t}
	if err := x.replicate(); err != nil {
		x.abandon()
		return err
	}
	x.close()
	return w.settleAll(sessions)
}

// unseenReferenceWrite returns the error for a write that a reference table's guard has refused, if a repetition would
// not help: the transaction's topology t has the table, so the router has not seen the write. Otherwise it returns nil.
func unseenReferenceWrite(t *topology.Topology, refusal *pgconn.PgError) *pgconn.PgError {
	if refusal.ConstraintName != origin.ReferenceGuard || t == nil {
		return nil
	}
	if table := t.Table(refusal.SchemaName + "." + refusal.TableName); table == nil || !table.MayHaveCopies() {
		return nil
	}
	err := refuse(stateNotSupported, "Write it by a statement that names it and has no routing hint, "+
		"not from a function, a DO block or another table's trigger.", "%s", refusal.Message)
	err.Where = refusal.Where
	return err
}
