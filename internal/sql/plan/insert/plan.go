package insert

import (
	"fmt"
	"slices"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

// Input is one execution of an INSERT into a sharded table, which a server has parsed and bound.
type Input struct {
	Text        []byte // without a semicolon
	Backslashes bool   // standard_conforming_strings is off
	Params      *bind.Params
	Schema      *bind.Schema
	Session     bind.Session

	// Owner returns the shard of a key. Home gets the rows whose key is NULL, and refuses them.
	Owner func(bind.Key) string
	Home  string
	// Draw returns values of a sequence of the home shard.
	Draw func(Draw) ([]int64, error)
	// Evaluate runs a query in the client's transaction, wherever it belongs.
	Evaluate func(Query) (Result, error)
	// Locate returns the shard key by which each row of an ON CONFLICT is to be sent, or nil if that is its own. It is
	// nil where constraints do not hold across shards.
	Locate func(Proposal) ([][]byte, error)
	// AskSources runs a query of one value on each shard whose clock Evaluate has read. It is nil unless a row must get
	// now() from its own shard, as it does from VALUES.
	AskSources func(sql string) ([][]byte, error)
}

// Draw asks for the next values of a sequence.
type Draw struct {
	Sequence uint32
	Count    int
	ShardKey bool // they become shard keys
	Foreign  bool // it is not the column's own sequence, so the right to insert does not cover it
	// Fills is the column, if the values are for all rows and from its own sequence. Otherwise it is empty.
	Fills string
}

// Query is a statement with its parameters.
type Query struct {
	SQL       []byte
	Arguments []Argument
}

// Argument is a parameter of the client's statement, or else a value in text form whose type a cast gives.
type Argument struct {
	Param int // n of the client's $n; 0: none
	Text  []byte
}

// Result is what a query has given, in text form. NULL is nil.
type Result struct {
	Types []uint32
	Rows  [][][]byte
}

// Plan is the statements that take the place of an INSERT.
type Plan struct {
	Parts []Part // one or more: the home shard's, and then by the names of their shards
	Rows  []Row  // in the client's order
	// ReturnsKey says that each part returns a further column, the text of the row's shard key.
	ReturnsKey bool
}

// Part is the rows of one shard.
type Part struct {
	Shard string
	Keys  []bind.Key // distinct
	Query Query
	// Sample is Query without the rows that make no difference to routing.
	Sample Query
	// Directed says that some rows are here only to meet their conflicts, so that Sample has keys of other shards.
	Directed bool
}

// Row says where one new row goes.
type Row struct {
	Part int
	Key  bind.Key // its own, or that of the row which it conflicts with; its Text is nil for NULL

	directed bool // to another shard than its own
}

// insert is an INSERT whose names are resolved.
type insert struct {
	Input
	layout
	relation bind.Relation
	columns  []column // those of the client, and then those that were added
	count    int      // of rows
	key      int      // the index of the shard key in columns
	keys     bind.KeyReader
	facts    map[string]fact // by column; nil until they are needed
	starts   arrayText       // the values that now() may have had in the query; nil: they are stored as they are
}

// column is one column of the new rows.
type column struct {
	*pgcatalog.Column
	text  []byte // in the column list
	cells []cell
	// The following are for a column that a query gives.
	source   uint32 // the type of its values
	cast     string // that makes values of that type from their texts
	fromText bool   // the query gives text, which a server would cast too
}

// New plans an INSERT. Its error is an *syntax.Error with 0A000, or that of a callback.
func New(in Input) (*Plan, error) {
	s, err := read(in)
	if err != nil {
		return nil, err
	}
	take := s.takeValues
	if s.rows == nil {
		take = s.takeQuery
	}
	if err := take(); err != nil {
		return nil, err
	}
	if err := s.fill(); err != nil {
		return nil, err
	}
	return s.split()
}

func read(in Input) (*insert, error) {
	s := &insert{Input: in}
	var known bool
	if s.layout, known = cut(in.Text, in.Backslashes); known {
		s.relation, known = in.Schema.Lookup(in.Session.SearchPath, s.schema, s.table)
	}
	if !known || s.relation.Placement != bind.PlacedSharded {
		return nil, refuse("Write the name of the table plainly.", "the target of the INSERT cannot be read")
	}
	if mentions(s.with, s.Backslashes, "insert", "update", "delete", "merge") {
		return nil, refuse("Send that query as a statement of its own.",
			"an INSERT that is split or given ids cannot have a WITH query that writes or locks rows")
	}
	return s, nil
}

func refuse(hint, format string, args ...any) error {
	return &syntax.Error{Code: "0A000", Message: fmt.Sprintf(format, args...), Hint: hint}
}

func (s *insert) takeValues() error {
	s.count = len(s.rows)
	if err := s.resolve(len(s.rows[0])); err != nil {
		return err
	}
	for i, row := range s.rows {
		for j, c := range row {
			s.columns[j].cells[i] = c
		}
	}
	return nil
}

// resolve finds the columns that rows of a width are for.
func (s *insert) resolve(width int) error {
	all := s.relation.Columns
	for i := range width {
		at, text := i, []byte(nil)
		if s.list != nil {
			at = -1
		}
		if i < len(s.list) {
			text = s.list[i].text
			at = slices.IndexFunc(all, func(c pgcatalog.Column) bool { return c.Name == s.list[i].name })
		}
		if at < 0 || at >= len(all) {
			return refuse("Commit the change of the table first, or wait a second for the sidecar to notice it.",
				"the INSERT has a column that the sharded table %s is not known to have", s.relation.Root)
		}
		s.add(&all[at], text)
	}
	return nil
}

// add appends a column that every row leaves to its default.
func (s *insert) add(c *pgcatalog.Column, text []byte) {
	if text == nil {
		text = appendName(nil, c.Name)
	}
	s.columns = append(s.columns, column{Column: c, text: text, cells: make([]cell, s.count)})
}
