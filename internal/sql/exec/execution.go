package exec

import (
	"bytes"
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/memory"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/syntax"
	"ringside/internal/sql/wire"
	"ringside/sidecar/topology"
)

const (
	// maxGathered bounds the rows that are held for one statement, in bytes.
	maxGathered = 32 << 20
	// copiesOfRows is how often gathered rows are in memory at once: as they are collected, in parameters, in Bind, and
	// on their way to the shard.
	copiesOfRows = 4
	// LongText is the size from which a text is worked on off the event loop.
	LongText = 128 << 10
	// cancelAfter is how long the requests of a failed statement may go on. A short one ends sooner than a request to
	// cancel, which takes a connection of its own.
	cancelAfter = 20 * time.Millisecond
)

// Call is a client's statement that the home shard has been sent, to bind and describe it and never to run it. With a
// Guess, the guessed shard has been sent it instead.
type Call struct {
	Statement *Statement
	Placement Placement
	Effects   bind.Effects // of the statement, under the schema that it was routed by
	Dialect   Dialect
	Parsing   string // equal for clients under whose settings a server parses alike
	Arguments []byte // of its Bind; nil for a Query, whose answer begins with the RowDescription
	Home      Session
	Described *Cursor
	// ShardClocks says that other statements of the transaction may store now() or compare with it, each by the clock
	// of its shard. See scatter.Fill.
	ShardClocks bool
}

// Execution is one run of a statement on several shards. Its operator sends requests to the sessions that it enlists,
// and answers by emit and finish.
type Execution struct {
	Env
	home      Session
	statement *Statement
	method    plan.Method
	effects   bind.Effects
	keys      []bind.Key // that the statement is confined to; none: it is not
	dialect   Dialect    // at Bind
	parsing   string
	bound     wire.Binding
	described *Cursor

	shardClocks bool

	guess         Guess // while there is one, home is on the guessed shard
	describedAway bool  // described is not the home shard's

	// These are set when it begins to run.
	topology  *topology.Topology
	schema    *bind.Schema
	arguments wire.Arguments // the client's
	columns   []wire.Column  // of the client's result
	formats   []int16        // one for each of them
	cursors   []*Cursor
	kept      *prepared       // the plan for the first attempt to scatter, if an earlier execution has left one
	comments  syntax.Comments // the client's, which go with each part, so that a trace finds it in the shards' logs
	barrier   Barrier         // of the last attempt to scatter; nil: none
	gathered  bool
	announced bool // the client has the description that it is owed
	// lacksHomeLocks says that the home shard has not bound the client's statement in its present transaction.
	lacksHomeLocks bool
	inner

	// A client can ask for the rows in portions.
	limit, sent int          // rows of the present Execute; a limit of 0 is none
	held        []byte       // rows that emit was given beyond the limit
	resume      func() error // set by an operator that has stopped at the limit, and goes on when this is called
	holds       int          // bytes of all rows that it has had to keep
	begun       bool
	tag         string // once all rows are known
}

// New returns an execution that has sent nothing. It keeps no memory of the call but its statement.
func New(env Env, call Call) *Execution {
	x := &Execution{
		Env: env, home: call.Home, statement: call.Statement, method: call.Placement.Method, dialect: call.Dialect,
		effects: call.Effects, parsing: call.Parsing, described: call.Described, shardClocks: call.ShardClocks,
		guess: call.Placement.Guess,
	}
	x.describedAway = x.guess.Made() && x.home.Shard() != x.guess.topology.Home()
	if call.Arguments != nil {
		x.bound.DecodeArguments(bytes.Clone(call.Arguments))
	}
	for _, key := range call.Placement.Keys {
		x.keys = append(x.keys, bind.Key{Text: bytes.Clone(key.Text), Vnode: key.Vnode})
	}
	return x
}

// Run serves one Execute for limit rows; 0: all. It leaves the CommandComplete pending, and every session settled.
func (x *Execution) Run(limit int) error {
	if err := x.Sessions.Usable(); err != nil {
		return err
	}
	if err := x.awaitTurn(); err != nil {
		return err
	}
	x.limit, x.sent = limit, 0
	x.emitHeld()
	var err error
	switch resume := x.resume; {
	case !x.begun:
		err = x.begin()
	case resume != nil:
		x.resume = nil
		err = resume()
	}
	if err != nil {
		_ = x.abandon() // err is the first error
		return err
	}
	if x.resume == nil {
		x.Close()
	}
	err = x.Sessions.SettleAll()
	if x.endBarrier(); err != nil || x.sink != nil {
		return err
	}
	if out := x.Client.Output(); x.full() {
		out.WriteEmpty(wire.PortalSuspended)
	} else {
		out.PendComplete(x.portionTag())
	}
	return nil
}

// Method returns how the statement runs on several shards.
func (x *Execution) Method() plan.Method { return x.method }

// Gathers reports whether the plan that Run has followed collects the shards' rows for the home shard.
func (x *Execution) Gathers() bool { return x.gathered }

// awaitTurn waits for the home shard's description and all before it, unless a kept plan can be sent meanwhile.
func (x *Execution) awaitTurn() (err error) {
	if !x.begun && x.method == plan.Scatter && !x.Sessions.MustResume(x.home) {
		if x.topology, x.schema, err = x.Sessions.Layout(); err != nil {
			return err
		}
		if x.kept = x.plans.find(x.statement, x.planSource()); x.kept != nil && len(x.kept.Lookups) == 0 {
			return nil
		}
	}
	x.Sessions.Begin()
	if err := x.Sessions.Resume(); err != nil || x.begun {
		return err
	}
	x.announce()
	if x.topology, x.schema, err = x.Sessions.Layout(); err == nil && x.method == plan.Scatter {
		x.kept = x.plans.find(x.statement, x.planSource())
	}
	return err
}

func (x *Execution) planSource() planSource {
	return planSource{schema: x.schema, path: x.dialect.SearchPath, parsing: x.parsing, declared: x.statement.Types}
}

// awaitHome waits until the home shard has described the client's statement, and ready holds. It ignores the errors of
// other shards, since a client whose statement is invalid must be told so.
func (x *Execution) awaitHome(ready func() bool) error {
	x.home.Flush()
	err := x.Sessions.WaitFor(x.home, func() bool { return x.described.described && !x.home.OwesClient() && ready() })
	if x.described.described {
		x.announce()
	}
	return err
}

// announce begins the answer to a Query.
func (x *Execution) announce() {
	if !x.announced && x.bound.Arguments == nil && x.described.description != nil {
		x.Client.Output().Write(x.described.description)
	}
	x.announced = true
}

// takeDescription gives the client's parameters and results their types.
func (x *Execution) takeDescription(types []uint32, columns []wire.Column) {
	params := &x.bound.Params
	x.arguments = wire.Arguments{
		Types: types, Formats: wire.EachFormat(params.Formats, len(params.Values)), Values: params.Values,
	}
	x.columns, x.formats = columns, wire.EachFormat(x.bound.ResultFormats, len(columns))
}

func (x *Execution) begin() error {
	switch x.begun = true; {
	case x.kept == nil:
		x.takeDescription(x.described.types, x.described.columns)
	case x.kept.result == nil:
		x.takeDescription(x.kept.types, nil)
	default:
		x.takeDescription(x.kept.types, wire.ColumnsOf(x.kept.result))
	}
	if _, err := x.Sessions.Join(x.home.Shard()); err != nil { // the client may have used other shards since Bind
		return err
	}
	switch text := &x.statement.Scanned; {
	case x.sink != nil: // it has those of the client's statement
	case len(text.Text) < LongText:
		x.comments = text.Comments()
	default:
		x.Task.Offload(func(context.Context) { x.comments = text.Comments() })
	}
	switch x.method {
	case plan.NoMethod:
		return x.runAtHome()
	case plan.Insert:
		return x.insert()
	case plan.Copy:
		return x.copy()
	case plan.Cursor:
		return x.declare()
	case plan.Lock:
		return x.lock()
	case plan.Reference:
		return x.writeReference()
	}
	return x.scatter()
}

// enlist returns the transaction's sessions on the shards. It may have sent them messages that they have not answered.
func (x *Execution) enlist(shards ...string) ([]Session, error) {
	return x.Sessions.Enlist(x.effects&(bind.Writes|bind.Locks), shards...)
}

// request returns sql with parameters. results are the formats of its columns: none, one for all, or one each.
func request(sql string, a wire.Arguments, results []int16) Request {
	return Request{Statement: &wire.Statement{SQL: []byte(sql), Types: a.Types}, Arguments: a.Encode(results)}
}

// commented returns a part of the client's statement with the client's comments.
func (x *Execution) commented(sql string) string {
	if len(x.comments) == 0 {
		return sql
	}
	return string(x.comments.AppendTo([]byte(sql)))
}

// submit is open that has the server answer.
func (x *Execution) submit(s Session, r Request) (*Cursor, error) {
	c, err := x.open(s, r)
	s.Submit()
	return c, err
}

// open sends a request, whose cursor ends with the execution.
func (x *Execution) open(s Session, r Request) (*Cursor, error) {
	c, err := s.Send(r)
	if err == nil {
		x.cursors, c.suspended = append(x.cursors, c), r.Paused
	}
	return c, err
}

// next waits for a cursor's next row, which is valid until the next call. It returns nil after the last.
func (x *Execution) next(c *Cursor) (wire.Message, error) {
	if c.buffered() == 0 {
		if err := x.Sessions.Wait(c.ready); err != nil {
			return nil, err
		}
	}
	return c.pop(), nil
}

// full reports whether the present Execute has all the rows that it has asked for.
func (x *Execution) full() bool { return x.limit > 0 && x.sent == x.limit }

// emit gives the client a DataRow. It waits while the client does not read.
func (x *Execution) emit(row wire.Message) error {
	if x.sink != nil {
		return x.sink(row)
	}
	if x.full() {
		if x.held = append(x.held, row...); len(x.held) > maxGathered {
			return sqlerr.Refuse(sqlerr.NotSupported, "Fetch all rows at once.",
				"a statement on several shards cannot hold more than %d MiB of rows for later", maxGathered>>20)
		}
		return x.holdRows(len(row))
	}
	x.Client.Output().WriteRow(row)
	x.sent++
	return x.Client.AwaitRoom()
}

func (x *Execution) emitAll(rows []wire.Message) error {
	for _, row := range rows {
		if err := x.emit(row); err != nil {
			return err
		}
	}
	return nil
}

// holdRows reserves memory for more rows that are kept.
func (x *Execution) holdRows(bytes int) error {
	x.holds += bytes
	return x.Memory.Reserve(memory.Rows, copiesOfRows*x.holds)
}

// Holds returns the memory that the execution has reserved for rows which a later Execute may need.
func (x *Execution) Holds() int {
	if len(x.held) == 0 {
		return 0
	}
	return copiesOfRows * x.holds
}

func (x *Execution) emitHeld() {
	for len(x.held) > 0 && !x.full() {
		size := wire.Size(x.held)
		x.Client.Output().WriteRow(x.held[:size])
		x.held = x.held[size:]
		x.sent++
	}
}

// finish ends the answer with the tag of a CommandComplete.
func (x *Execution) finish(tag string) { x.tag = tag }

// portionTag returns the tag for the present Execute. If a statement returns rows, a server counts those of that one.
func (x *Execution) portionTag() string {
	if x.described.description == nil || !strings.Contains(x.tag, " ") {
		return x.tag
	}
	return x.tag[:strings.LastIndexByte(x.tag, ' ')+1] + strconv.Itoa(x.sent)
}

// Close drops the rows that were not read, and the portals of the requests. It waits for nothing.
func (x *Execution) Close() {
	for _, c := range x.cursors {
		c.ignored, c.rows, c.read = true, nil, 0
		c.source.Close()
	}
	x.cursors, x.resume = nil, nil
}

// abandon stops all requests after an error. It leaves every session settled, and returns the first error of those
// that had not been taken.
func (x *Execution) abandon() error {
	running := func(c *Cursor) bool { return !c.done && c.source.Running() }
	for _, c := range x.cursors {
		c.ignored = true
		c.source.Resume()
	}
	x.Task.WaitAtMost(cancelAfter, func() bool { return !slices.ContainsFunc(x.cursors, running) })
	for _, c := range x.cursors {
		if running(c) {
			c.source.Cancel()
		}
	}
	x.Close()
	defer x.endBarrier()
	return x.Sessions.SettleAll()
}

// lock runs LOCK on every shard that has rows, one after the other, so that two such statements do not deadlock.
func (x *Execution) lock() error {
	names := ShardsWith(x.topology, nil)
	if !slices.Contains(names, x.home.Shard()) {
		names = slices.Insert(names, 0, x.home.Shard())
	}
	if !x.Sessions.InBlock() {
		return sqlerr.NeedsBlock("LOCK TABLE")
	}
	sessions, err := x.enlist(names...)
	if err != nil {
		return err
	}
	x.finish("LOCK TABLE")
	return x.Sessions.Yielding(sessions, func() error {
		for _, s := range sessions {
			s.SendQuery(string(x.statement.SQL))
			if err := x.Sessions.Settle(s); err != nil {
				return err
			}
		}
		return nil
	})
}
