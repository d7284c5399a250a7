package admin

import (
	"context"
	"net/http"
	"slices"
	"time"

	"ringside/internal/wait"

	"ringside/sidecar/admin/internal/payload"
)

// Tables does what operators ask for about tables and their cached rows. The functions are called by many goroutines;
// each ends within ctx. Their errors are a *BadChangeError, a *topology.Refusal, or say why it could not be done now.
// The route of a function that is nil answers 501.
type Tables struct {
	List func(ctx context.Context) (TableList, error)
	// Shard, Reference and Detach return once the change is committed. The work goes on in the background; List shows
	// it.
	Shard func(ctx context.Context, want TableRequest) (TableChange, error)
	// Reference of a table that is a reference table already repairs its copies.
	Reference func(ctx context.Context, want TableRequest) (TableChange, error)
	// Detach of a table that is still being sharded cancels the sharding.
	Detach func(ctx context.Context, want TableRequest) (TableChange, error)
	// Cache and Uncache return once the change is committed, and List shows how far it is. near is want.Near, or 0.
	Cache   func(ctx context.Context, want CacheRequest, near time.Duration) (CacheChange, error)
	Uncache func(ctx context.Context, want CacheRequest) (CacheChange, error)
	// Unique returns once the sidecars have had time to learn the new rule.
	Unique func(ctx context.Context, want UniqueRequest) (UniqueChange, error)
	// Flush returns once no sidecar can serve a copy of the keyspace's rows, or any result, that is older than the
	// call. For the name of a cached table it flushes only the results.
	Flush func(ctx context.Context, keyspace string) (Changed, error)
}

// The kinds of a Table.
const (
	TableHome      = "home"      // all rows are on the home shard
	TableSharded   = "sharded"   // each row is on the shard that owns the vnode of Column
	TableReference = "reference" // all rows are on every shard
)

// The states of a Table.
const (
	TableReady        = "ready"
	TablePreparing    = "preparing"    // the shards get its index and triggers
	TableDistributing = "distributing" // its rows are copied from the home shard to their owners
	TableCleaning     = "cleaning"     // the home shard deletes the rows that it does not own
	TableDetaching    = "detaching"
	TableUnguarded    = "unguarded"  // a keyspace's table that is sharded, but cannot move yet
	TableCopying      = "copying"    // shards get their copies of it
	TableIncomplete   = "incomplete" // a reference table of which a shard cannot get its copy, or have it repaired
)

// TableList is the answer of /tables.
type TableList = payload.TableList

// Table is how the rows of one table are placed.
type Table = payload.Table

// ResultsFlushed is the Changed.State of a flush that has named a cached table.
const ResultsFlushed = "results flushed"

// TableRequest names tables to change. All of them are changed, or none.
type TableRequest struct {
	Table  string   `json:"table,omitempty"`   // name or schema.name
	Tables []string `json:"tables,omitempty"`  // several, in place of Table
	Column string   `json:"column,omitempty"`  // to shard by
	DryRun bool     `json:"dry_run,omitempty"` // check and say what would be done; change nothing
}

// Names returns the tables that it names.
func (r TableRequest) Names() []string {
	if r.Table != "" {
		return []string{r.Table}
	}
	return r.Tables
}

// TableChange is what came of a TableRequest that was accepted.
type TableChange struct {
	Table  Table    `json:"table"`            // the first one
	Tables []Table  `json:"tables,omitempty"` // all, if there are several
	Steps  []string `json:"steps"`            // what is done, or would be, in order
	Notes  []string `json:"notes"`            // what the operator should know
	Epoch  uint64   `json:"epoch"`
	// Rehearsal is nil but for a dry run that shards or copies tables, while the home shard has all rows.
	Rehearsal *Rehearsal `json:"rehearsal,omitempty"`
}

// All returns the tables that it is about.
func (c TableChange) All() []Table {
	if len(c.Tables) > 0 {
		return c.Tables
	}
	return []Table{c.Table}
}

const (
	tablesPath = "/tables"
	// tableWithin bounds a request that visits every shard or waits for every sidecar. It is less than answerWithin.
	tableWithin = 50 * time.Second
	// tableWait is how long /tables?wait waits for the changes of tables, and tablePoll how often it looks.
	tableWait = 5 * time.Second
	tablePoll = 50 * time.Millisecond
)

// tableOrders are the changes of tables, by path.
func (s *Server) tableOrders() map[string]order {
	return map[string]order{
		"/tables/shard":     {`{"table":"users","column":"id","dry_run":false}`, tableWithin, withBody(s.shardTable)},
		"/tables/reference": {`{"tables":["countries","cities"],"dry_run":false}`, tableWithin, withBody(s.referenceTable)},
		"/tables/detach":    {`{"table":"users","dry_run":false}`, tableWithin, withBody(s.detachTable)},
		"/tables/cache":     {`{"tables":["users"],"near":"5ms","dry_run":false}`, tableWithin, s.cacheTables},
		"/tables/uncache":   {`{"tables":["users"],"dry_run":false}`, tableWithin, s.uncacheTables},
		"/tables/unique":    {`{"index":"users_email_key","per_shard":true}`, tableWithin, withBody(s.uniqueIndex)},
		"/flush":            {`{"keyspace":"user"}`, tableWithin, withBody(s.flush)},
	}
}

func (s *Server) shardTable(ctx context.Context, want TableRequest) (any, error) {
	if want.Column == "" {
		return nil, &bodyError{"column is missing"}
	}
	return changeTable(ctx, want, s.deps.Tables.Shard)
}

func (s *Server) referenceTable(ctx context.Context, want TableRequest) (any, error) {
	if want.Column != "" {
		return nil, &bodyError{"a reference table has no column"}
	}
	return changeTable(ctx, want, s.deps.Tables.Reference)
}

func (s *Server) detachTable(ctx context.Context, want TableRequest) (any, error) {
	if want.Column != "" {
		return nil, &bodyError{"detach has no column"}
	}
	return changeTable(ctx, want, s.deps.Tables.Detach)
}

func changeTable(
	ctx context.Context, want TableRequest, do func(context.Context, TableRequest) (TableChange, error),
) (any, error) {
	switch {
	case want.Table != "" && len(want.Tables) > 0:
		return nil, &bodyError{"there are both table and tables"}
	case len(want.Names()) == 0, slices.Contains(want.Tables, ""):
		return nil, &bodyError{"table is missing"}
	case do == nil:
		return nil, errNotOffered
	}
	c, err := do(ctx, want)
	c.Table.Keyspaces = append([]string{}, c.Table.Keyspaces...) // [] in JSON, not null
	for i := range c.Tables {
		c.Tables[i].Keyspaces = append([]string{}, c.Tables[i].Keyspaces...)
	}
	c.Steps, c.Notes = append([]string{}, c.Steps...), append([]string{}, c.Notes...)
	if want.DryRun {
		return dryRun{c}, err
	}
	return c, err
}

// unchanging is the answer of an order that has changed nothing, and so is not logged as a change.
type unchanging interface{ changedNothing() }

type dryRun struct{ TableChange }

func (dryRun) changedNothing() {}

func (s *Server) flush(ctx context.Context, in struct{ Keyspace string }) (any, error) {
	switch {
	case in.Keyspace == "":
		return nil, &bodyError{"keyspace is missing"}
	case s.deps.Tables.Flush == nil:
		return nil, errNotOffered
	}
	return s.deps.Tables.Flush(ctx, in.Keyspace)
}

// serveTables is /tables.
func (s *Server) serveTables(w http.ResponseWriter, r *http.Request) {
	s.serveShards(w, r, tableWithin, func(ctx context.Context) (any, error) {
		if s.deps.Tables.List == nil {
			return nil, errNotOffered
		}
		if r.URL.Query().Has("wait") {
			s.awaitTables(ctx)
		}
		list, err := s.deps.Tables.List(ctx)
		list.Tables = append([]Table{}, list.Tables...)
		for i := range list.Tables {
			list.Tables[i].Keyspaces = append([]string{}, list.Tables[i].Keyspaces...)
		}
		return list, err
	})
}

// awaitTables returns when no table is being changed, or after tableWait. It asks no shard, while each list opens a
// session on all of them.
func (s *Server) awaitTables(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, tableWait)
	defer cancel()
	for ctx.Err() == nil {
		if t := s.deps.Topology.Current(); t == nil || t.ChangingTable() == nil {
			return
		}
		_ = wait.Sleep(ctx, tablePoll)
	}
}
