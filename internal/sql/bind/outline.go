package bind

// Outline is what remains of a query for routing: its tables, its equalities, and how columns pass from one level to
// the next. Names in it are not resolved, except those of WITH queries. outliner.go builds it.
type Outline struct {
	root *query
	size int // of the statement's shape
	// inCode says that the server's code has the statement. Its defaults are then judged as code, and not filled in.
	inCode bool
}

// query is one level of a statement: a SELECT, a set operation, a VALUES list, or a statement that writes.
type query struct {
	with       []*withQuery
	arms       []*query // of a set operation
	rows       [][]expr // of VALUES
	from       []*item  // UPDATE and DELETE have their target first
	where      *condition
	subqueries []*query // in all expressions of this level, except those in from
	outputs    []output
	// closed says that a row's presence in the result may depend on rows with other values in its columns, as with
	// LIMIT, or that rows have effects. A condition on the result then confines no table within.
	closed bool
	write  *write
}

// withQuery is a query that WITH names.
type withQuery struct {
	name    string
	columns []string
	query   *query
	uses    int
}

// item is an element of FROM: a relation, a WITH query, a subquery, a join, or something whose columns are unknown.
type item struct {
	relation Name
	mention  int // of relation, in Names.Relations
	with     *withQuery
	subquery *query
	lateral  bool
	join     *join

	name       string   // by which columns are qualified; empty if it is unknown or there is none
	columns    []string // of the alias
	subqueries []*query // in ON, or in the arguments of a function
}

type join struct {
	left, right           *item
	keepsLeft, keepsRight bool // the rows of that side that match none
	on                    *condition
	using                 []string
	usingAlias            string
	natural               bool
}

// output is an element of a select list or of RETURNING.
type output struct {
	name string // empty if it is unknown
	expr expr
}

// expr is an expression, as far as it can be a shard key.
type expr struct {
	kind     exprKind
	cast     columnCast
	column   []string // of columnExpr, with its qualifiers; of starExpr, the qualifiers
	operand  *Operand
	subquery *query
}

type exprKind uint8

const (
	otherExpr exprKind = iota
	columnExpr
	operandExpr
	arrayExpr // an operand that is an array, and stands for its elements
	nullExpr
	defaultExpr
	subqueryExpr
	starExpr   // * or t.*
	fieldsExpr // (x).*, an unknown number of columns
)

// columnCast is a cast of a column that keeps the text of a key.
type columnCast uint8

const (
	noCast columnCast = iota
	toText
	toBigint
)

// condition is what follows from a WHERE or ON clause being true. It has no negation. nil says nothing.
type condition struct {
	all, any []*condition // AND, OR

	// Otherwise left equals one of right, or the columns in row equal those of a row of subquery.
	left     expr
	right    []expr
	row      []expr
	subquery *query
}

// write is what INSERT, UPDATE, DELETE or MERGE does to its target.
type write struct {
	target      *item
	merge       *join // of the source, on the left, and the target
	insertions  []insertion
	assignments []assignment
	conflict    *conflict
	currentOf   bool
}

type insertion struct {
	columns []string // empty: those of the table
	rows    *query   // nil: DEFAULT VALUES, or values that the server may override
}

type assignment struct {
	column string
	value  expr
}

// conflict is the target of ON CONFLICT. With neither field, it is every unique index.
type conflict struct {
	columns    []string
	constraint string
}
