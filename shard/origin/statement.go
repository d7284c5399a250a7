package origin

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"ringside/shard"
	"ringside/shard/keyspace"
)

// statement is one write as SQL. It returns one row: its verdict, and the new value of an incremented column.
type statement struct {
	sql      string
	args     []any
	given    []assignment // the columns that it stores
	computed []string     // the given columns that it leaves to the database
	op       keyspace.Op
	table    *table
}

func unknownColumn(name string) error {
	return &shard.BadRowError{Column: name, Reason: "the table has no such column"}
}

// newStatement builds the one statement of a write. Values reach it as one JSON object, read by json_populate_record, so that
// every column type works. Columns that the shard computes itself are left out, so that a client may write back
// what it read.
func newStatement(t *table, op keyspace.Op) (*statement, error) {
	if err := t.holds(op); err != nil {
		return nil, err
	}
	if op.Kind == keyspace.Increment {
		return newIncrement(t, op)
	}
	s := &statement{op: op, table: t}
	if op.Kind != keyspace.Delete {
		if err := s.take(op.Columns); err != nil {
			return nil, err
		}
	}
	b := builder{table: t, key: op.Key, value: "null"}
	if err := b.takeColumns(s.given); err != nil {
		return nil, err
	}
	if err := b.takeKey(); err != nil {
		return nil, err
	}
	b.assumeComputed(s.computed)
	switch op.Kind {
	case keyspace.Upsert:
		b.update()
		b.insert()
	case keyspace.Insert:
		// An existing row answers before the columns that a new one would need are missed.
		b.find(verdictUnapplied)
		b.insert()
	case keyspace.Update:
		b.update()
	case keyspace.Delete:
		b.delete()
	default:
		return nil, fmt.Errorf("unknown kind of write %d", op.Kind)
	}
	s.sql, s.args = b.finish(op.Kind)
	return s, nil
}

// holds refuses a write that may insert a row under a key that the table cannot hold as it is.
func (t *table) holds(op keyspace.Op) error {
	if op.Kind == keyspace.Update || op.Kind == keyspace.Delete {
		return nil // it finds no such row
	}
	for i, f := range op.Key.Keyspace.Fields {
		if reason := t.columns[f.Name].holds(op.Key.Values[i]); reason != "" {
			return &shard.BadRowError{Column: f.Name, Reason: reason}
		}
	}
	return nil
}

// newIncrement adds to one integer column. A missing row is inserted with the sum, a NULL counts as 0.
func newIncrement(t *table, op keyspace.Op) (*statement, error) {
	c, ok := t.columns[op.Column]
	switch {
	case !ok:
		return nil, unknownColumn(op.Column)
	case isKeyColumn(op.Key.Keyspace, op.Column):
		return nil, &shard.BadRowError{Column: op.Column, Reason: "is part of the key and cannot change"}
	case c.Generated, c.Numbered:
		return nil, &shard.BadRowError{Column: op.Column, Reason: "is computed by the database and cannot be written"}
	case !c.isInteger():
		return nil, &shard.BadRowError{Column: op.Column, Reason: "hash value is not an integer"}
	}
	col := quote(op.Column)
	sum := "coalesce(t." + col + ", 0) + $1::bigint"
	b := builder{
		table: t, key: op.Key, args: []any{op.Delta}, value: "t." + col,
		names: []string{col}, inserted: []string{"$1::bigint"}, updated: []string{sum},
	}
	if err := b.takeKey(); err != nil {
		return nil, err
	}
	b.assumeType(op.Column)
	b.update()
	b.insert()
	s := &statement{op: op, table: t}
	s.sql, s.args = b.finish(op.Kind)
	return s, nil
}

// take checks the columns given and keeps those that are to be stored.
func (s *statement) take(given []keyspace.Column) error {
	seen := map[string]bool{}
	for _, c := range given {
		known, ok := s.table.columns[c.Name]
		switch {
		case !ok:
			return unknownColumn(c.Name)
		case seen[c.Name]:
			return &shard.BadRowError{Column: c.Name, Reason: "is given twice"}
		case !json.Valid(c.Value):
			return &shard.BadRowError{Column: c.Name, Reason: "its value is not valid JSON"}
		}
		seen[c.Name] = true
		if i := keyField(s.op.Key.Keyspace, c.Name); i >= 0 {
			if want := s.op.Key.Values[i]; !sameKey(c.Value, want, s.op.Key.Keyspace.Fields[i].Type) {
				return &shard.BadRowError{Column: c.Name, Reason: fmt.Sprintf("must be %s, as in the key, or be left out", want)}
			}
			continue
		}
		if known.Generated || known.Numbered {
			s.computed = append(s.computed, c.Name)
			continue
		}
		a, err := known.assign(c)
		if err != nil {
			return err
		}
		s.given = append(s.given, a)
	}
	return nil
}

// sameKey reports whether a JSON value says the same as a key's canonical text.
func sameKey(value json.RawMessage, want []byte, t keyspace.Type) bool {
	value = bytes.TrimSpace(value)
	if len(value) == 0 || value[0] != '"' {
		return t == keyspace.Int && bytes.Equal(value, want)
	}
	var text string
	if json.Unmarshal(value, &text) != nil {
		return false
	}
	if t == keyspace.UUID {
		return strings.EqualFold(text, string(want))
	}
	return text == string(want)
}

func keyField(ks *keyspace.Keyspace, column string) int {
	return slices.IndexFunc(ks.Fields, func(f keyspace.Field) bool { return f.Name == column })
}

func isKeyColumn(ks *keyspace.Keyspace, column string) bool { return keyField(ks, column) >= 0 }

// recordOf makes one JSON object of columns, their values as they were written.
func recordOf(columns []assignment) ([]byte, error) {
	var b bytes.Buffer
	b.WriteByte('{')
	for i, c := range columns {
		if i > 0 {
			b.WriteByte(',')
		}
		name, err := json.Marshal(c.Name)
		if err != nil {
			return nil, &shard.BadRowError{Column: c.Name, Reason: err.Error()}
		}
		b.Write(name)
		b.WriteByte(':')
		b.Write(c.Value)
	}
	b.WriteByte('}')
	return b.Bytes(), nil
}
