package insert

import (
	"slices"
	"strconv"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
)

// fact is what only a server can write of a column, since it depends on the session's search path.
type fact struct {
	typeName   string // without modifiers, since an explicit cast would cut a value that is too long
	defaultSQL []byte
	usersCast  bool // see pgcatalog.UsersTextCastSQL
}

// typesSQL names types, and says whether the session writes every value in a form that reads back the same.
const typesSQL = `select pg_catalog.format_type(t, -1), pg_catalog.current_setting('DateStyle') like 'ISO%'
and pg_catalog.current_setting('extra_float_digits')::pg_catalog.int4 > 0
from pg_catalog.unnest($1::pg_catalog.oid[]) t`

func (s *insert) factOf(c *column) (fact, error) {
	if s.facts == nil {
		name := appendName(append(appendName(nil, s.relation.Schema), '.'), s.relation.Name)
		result, err := s.Evaluate(Query{SQL: []byte(pgcatalog.ColumnDefaultsSQL), Arguments: []Argument{{Text: name}}})
		if err != nil {
			return fact{}, err
		}
		s.facts = map[string]fact{}
		for _, row := range result.Rows {
			s.facts[string(row[0])] = fact{typeName: string(row[1]), defaultSQL: row[2], usersCast: string(row[3]) == "t"}
		}
	}
	return s.facts[c.Name], nil
}

// takeQuery evaluates the query that gives the rows.
func (s *insert) takeQuery() error {
	if slices.ContainsFunc(s.list, func(l listed) bool { return l.part }) {
		return refuse("Give whole columns.", "INSERT ... SELECT on several shards cannot set a field or an element")
	}
	if len(s.with) > 0 && mentions(s.tail, s.Backslashes, "select", "table") {
		return refuse("Move the WITH clause to the query that gives the rows.",
			"INSERT ... SELECT on several shards cannot have both WITH and a subquery in ON CONFLICT or RETURNING")
	}
	w := s.writer()
	switch {
	case len(s.with) == 0:
		w.client(s.query)
	case newReader(s.query, s.Backslashes).Is("select"):
		w.client(s.with).own(" ").client(s.query)
	default:
		w.client(s.with).own(" select * from (").client(s.query).own(") source")
	}
	result, err := s.Evaluate(w.Query)
	if err != nil {
		return err
	}
	s.with, s.count = nil, len(result.Rows)
	if err := s.resolve(len(result.Types)); err != nil {
		return err
	}
	for i, row := range result.Rows {
		for j, value := range row {
			s.columns[j].cells[i] = cell{kind: valueCell, text: value}
		}
	}
	if err := s.chooseCasts(result.Types); err != nil {
		return err
	}
	return s.readStarts(w.SQL)
}

// readStarts sets starts if the query may give a column the value of now().
func (s *insert) readStarts(query []byte) error {
	if s.AskSources == nil || !slices.ContainsFunc(s.columns, column.takesTime) ||
		!mentions(query, s.Backslashes, "now", "current_timestamp", "transaction_timestamp", "localtimestamp") {
		return nil
	}
	times, err := s.AskSources("select pg_catalog.now()")
	for _, text := range times {
		s.starts.add(text)
	}
	return err
}

func (c column) takesTime() bool {
	return c.source == bind.OIDTimestamp || c.source == bind.OIDTimestamptz
}

// chooseCasts lets the shards assign values of the query's own types, as a single server would.
func (s *insert) chooseCasts(types []uint32) error {
	var oids arrayText
	for _, oid := range types {
		oids.add(strconv.AppendUint(nil, uint64(oid), 10))
	}
	names, err := s.Evaluate(Query{SQL: []byte(typesSQL), Arguments: []Argument{{Text: oids.text()}}})
	if err != nil {
		return err
	}
	for i, oid := range types {
		if string(names.Rows[i][1]) != "t" {
			return refuse("Set DateStyle to ISO, and extra_float_digits to 1.",
				"INSERT ... SELECT on several shards passes values as text, which this session would not read back exactly")
		}
		// A literal without a type has become text, and takes the type of its column.
		untyped := oid == bind.OIDText || oid == bind.OIDUnknown || oid == bind.OIDRecord || oid == bind.OIDRecords ||
			oid >= pgcatalog.FirstUserOID
		c := &s.columns[i]
		c.fromText = oid == bind.OIDText
		if !untyped {
			c.source, c.cast = oid, string(names.Rows[i][0])
		}
	}
	return nil
}

// castOf returns the type that the texts of a column's values are to be read as; empty: text.
func (s *insert) castOf(c *column) (string, error) {
	switch {
	case c.cast != "":
		return c.cast, nil
	case c.Type == bind.OIDText, c.Type == bind.OIDVarchar, c.Type == bind.OIDBpchar, c.Type == bind.OIDName:
		return "", nil
	}
	f, err := s.factOf(c)
	if f.usersCast && !c.fromText { // the values are text only on their way
		return "pg_catalog.varchar::" + f.typeName, err
	}
	return f.typeName, err
}

// plainType returns the type in which a value for a column is evaluated.
func plainType(c *column) string {
	switch c.Type {
	case bind.OIDInt2, bind.OIDInt4, bind.OIDInt8:
		return "pg_catalog.int8"
	case bind.OIDNumeric:
		return "pg_catalog.numeric"
	case bind.OIDUUID:
		return "pg_catalog.uuid"
	}
	return "pg_catalog.text"
}

// convert has a server turn the values of a column into values of the column's own type.
func (s *insert) convert(c *column) error {
	var values arrayText
	for _, cell := range c.cells {
		values.add(cell.text)
	}
	w := s.writer().own("select v::", c.cast, "::", plainType(c), " from pg_catalog.unnest(")
	result, err := s.Evaluate(w.argument(values.text(), "pg_catalog.text[]").own(") v").Query)
	if err != nil {
		return err
	}
	for i, row := range result.Rows {
		c.cells[i].text = row[0]
	}
	c.source, c.cast = 0, ""
	return nil
}
