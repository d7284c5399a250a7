package exec

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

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
	x.home.Post(writeReferencesStatement, wire.NoArguments)
	run := x.emitAtHome
	if x.described.description == nil && len(x.arguments.Values) == 0 && x.sink == nil {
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
func (x *Execution) emitAtHome() (string, error) {
	c, err := x.submit(x.home, request(string(x.statement.SQL), x.arguments, x.formats))
	for err == nil {
		var row wire.Message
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
	if err := x.replicate(); err != nil {
		x.abandon()
		return err
	}
	x.Close()
	return x.Sessions.SettleAll()
}

// replicate makes the changes that the home shard has noted in every copy.
func (x *Execution) replicate() error {
	var take wire.Arguments
	take.Add(0, wire.BinaryFormat, wire.Array(wire.OIDBytea, referenceTables(x.topology)))
	owners := slices.DeleteFunc(ShardsWith(x.topology, nil), func(name string) bool { return name == x.home.Shard() })
	take.Add(0, wire.BinaryFormat, wire.Array(wire.OIDBytea, owners))
	chunks, err := x.submit(x.home, request(origin.TakeReferencesSQL, take, []int16{wire.BinaryFormat}))
	if err != nil {
		return err
	}
	var staged []Session
	for {
		row, err := x.next(chunks)
		if err != nil {
			return err
		}
		if row == nil {
			return x.applyStaged(staged)
		}
		values := row.Values(nil)
		copies, err := x.stage(values[0], values[1])
		if err != nil {
			return err
		}
		for _, session := range copies {
			if !slices.Contains(staged, session) {
				staged = append(staged, session)
			}
		}
	}
}

// stage sends a chunk to the listed shards, and returns their sessions. It waits while one of them does not read.
func (x *Execution) stage(listed, chunk []byte) ([]Session, error) {
	shards, err := CopyShards(x.Sessions.Topology(), listed)
	if err != nil {
		return nil, err
	}
	copies, err := x.enlist(shards...)
	if err != nil {
		return nil, err
	}
	arguments := wire.BinaryArguments(chunk)
	for _, session := range copies {
		if err := x.Sessions.Wait(func() bool { return !session.Full() }); err != nil {
			return nil, err
		}
		session.Post(stageReferencesStatement, arguments)
	}
	return copies, nil
}

func (x *Execution) applyStaged(copies []Session) (first error) {
	for _, session := range copies {
		session.Post(applyReferencesStatement, wire.NoArguments)
		session.Submit()
	}
	for _, session := range copies {
		err := x.Sessions.Settle(session)
		if pg, ok := errors.AsType[*pgconn.PgError](err); ok && pg.Code == sqlerr.WrongState {
			pg.Message = fmt.Sprintf("shard %s: %s", session.Shard(), pg.Message)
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
