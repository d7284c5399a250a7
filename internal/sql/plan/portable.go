package plan

import (
	"slices"
	"strings"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

// This file decides which of the statements that go to the home shard by default can do without it.

// Portability says what another shard that has rows can do for a statement while the home shard is down.
type Portability uint8

// The portabilities.
const (
	NeedsHome    Portability = iota // it may lack a relation or a function that the statement names
	Describable                     // it can parse and describe the statement, but would give another answer
	WithHomeRows                    // it gives the home shard's answer to the text of ReplaceTypeCatalogs
	Portable                        // it gives the home shard's answer
)

// shardTraits are what the text of a statement shows of answers that differ from shard to shard.
type shardTraits struct {
	describesServer bool // it calls a function that tells of the server or takes an OID, or reads a system column
	namesDatabase   bool
	looksUpTypes    bool // see ReplaceTypeCatalogs
	// releases says that it only gives up state which a client without a session on the home shard does not have.
	// Pools send such statements to reset a connection.
	releases bool
}

var systemColumns = []string{"tableoid", "ctid", "xmin", "xmax", "cmin", "cmax"}

// note takes each node of a statement.
func (t *shardTraits) note(node syntax.Message) {
	switch n := node.(type) {
	case *ast.FuncCall:
		name := bind.QualifiedName(n.Funcname).Name
		t.describesServer = t.describesServer || describesServer(name)
		t.namesDatabase = t.namesDatabase || name == "current_database"
	case *ast.SQLValueFunction:
		t.namesDatabase = t.namesDatabase || n.Op == ast.SQLValueFunctionOp_SVFOP_CURRENT_CATALOG
	case *ast.ColumnRef:
		t.describesServer = t.describesServer || slices.Contains(systemColumns, lastField(n))
	}
}

// lastField returns the name of a column, or "" for *.
func lastField(c *ast.ColumnRef) string { return c.Fields[len(c.Fields)-1].GetString_().GetSval() }

func describesServer(function string) bool {
	switch function {
	case "pg_backend_pid", "pg_is_in_recovery", "pg_client_encoding", "pg_encoding_to_char", "pg_char_to_encoding",
		"pg_sleep", "pg_sleep_for", "pg_sleep_until", "pg_size_pretty", "pg_size_bytes", "pg_column_size",
		"pg_input_is_valid":
		return false
	case "format_type", "oidvectortypes", "row_security_active", "satisfies_hash_partition", "makeaclitem",
		"mxid_age", "obj_description", "col_description", "shobj_description":
		return true
	}
	prefixes := []string{
		"pg_", "_pg_", "txid_", "inet_server_", "to_reg", "regclass", "regtype", "regproc", "has_", "acl", "fmgr_",
	}
	return strings.HasSuffix(function, "_to_xmlschema") ||
		slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(function, prefix) })
}

// noteSelect follows collect for a SELECT.
func (a *analyzer) noteSelect(tree *ast.Node) {
	a.releases = a.Effects == bind.SessionState|bind.Unlocks && len(a.names.Relations) == 0 &&
		len(a.names.Functions) == 1 && a.Calls("pg_advisory_unlock_all") && !a.usesOIDs
	a.looksUpTypes = a.Effects == 0 && !a.describesServer && (a.usesOIDs || len(a.names.Relations) > 0) &&
		!slices.ContainsFunc(a.names.Relations, func(name bind.Name) bool { return !isTypeCatalog(name.Name) }) &&
		isTypeLookup(tree)
}

// isAlike reports whether a system catalog has no OIDs, and says what SHOW would.
func isAlike(catalog string) bool {
	return catalog == "pg_settings" || catalog == "pg_timezone_names" || catalog == "pg_timezone_abbrevs"
}

// portability completes a plan whose target and method are decided.
func (p *planner) portability(s *Statement) Portability {
	readsCopies := p.copied != "" && p.home == "" && p.reach.Effects&^bind.DeclaresCursor == 0
	switch {
	case p.homeRelation, p.unknown, s.Unparsed, s.Effects.Has(bind.Executes):
		return NeedsHome
	case s.releases:
		return Portable
	case s.looksUpTypes && p.target == Anywhere:
		return WithHomeRows
	case s.describesServer, s.usesOIDs, p.ownCatalog, p.function != "", p.target == AllRows,
		p.target == Home && !readsCopies:
		return Describable
	}
	return Portable
}

// Portability returns that of the statement. Only the goroutine that calls Route may call it.
func (s *Statement) Portability(schema *bind.Schema, session *bind.Session) Portability {
	return s.planFor(schema, session).portable
}

// ParsesAnywhere reports whether the statement is on sharded or reference tables, and names nothing that another shard
// with rows may lack. Only the goroutine that calls Route may call it.
func (s *Statement) ParsesAnywhere(schema *bind.Schema, session *bind.Session) bool {
	p := s.planFor(schema, session)
	if p.sharded {
		return p.portable != NeedsHome && !p.catalog && !p.callsHome
	}
	return p.target == Home && p.portable == Portable && !s.releases
}

// ReadsCopies reports whether the statement does nothing but read reference tables, and runs no code that could tell a
// copy from the original.
func (r *Route) ReadsCopies() bool {
	runsCode := r.HidesCalls || r.CallsUsers || !r.Code.Empty() || len(r.Policies) > 0
	return r.Target == Home && r.Portability == Portable && r.Effects == 0 && !runsCode && !r.namesDatabase
}

// NamesDatabase reports whether the statement asks for the name of its database, which may differ from shard to shard.
func (s *Statement) NamesDatabase() bool { return s.namesDatabase }
