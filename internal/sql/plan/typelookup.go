package plan

import (
	"cmp"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

// Drivers look up types when they connect, and keep the OIDs. This file rewrites such a query so that another shard
// answers it from the home shard's rows.

// typeCatalogs has the condition for the rows of each catalog that are the same on every shard.
var typeCatalogs = map[string]string{
	"pg_type": "oid < 16384", "pg_range": "rngtypid < 16384", "pg_enum": "enumtypid < 16384", "pg_namespace": "false",
}

func isTypeCatalog(name string) bool { return typeCatalogs[name] != "" }

// lackingColumns are those that pgcatalog.Identifiers has no values for, and *.
var lackingColumns = []string{"typacl", "typdefaultbin", "nspacl", ""}

// isTypeLookup reports whether ReplaceTypeCatalogs reaches every OID in a SELECT that names only typeCatalogs.
func isTypeLookup(tree *ast.Node) bool {
	ok := true
	syntax.Walk(tree, func(node syntax.Message) bool {
		switch n := node.(type) {
		case *ast.CommonTableExpr:
			ok = ok && !isTypeCatalog(n.Ctename)
		case *ast.RangeTableSample:
			ok = false
		case *ast.ColumnRef:
			ok = ok && len(n.Fields) <= 2 && !slices.Contains(lackingColumns, lastField(n))
		case *ast.TypeCast:
			if nameOfType(n) != nil {
				return false
			}
			// The functions in pg_type are resolved by their names too, so a comparison with a constant holds.
			to := castName(n)
			ok = ok && (!strings.HasPrefix(to, "reg") || strings.HasPrefix(to, "regproc") && n.Arg.GetAConst() != nil)
		}
		return ok
	})
	return ok
}

// castName returns the type that a cast leads to, with [] for an array. It is empty for nil.
func castName(cast *ast.TypeCast) string {
	if cast == nil {
		return ""
	}
	return bind.QualifiedName(cast.TypeName.Names).Name + strings.Repeat("[]", len(cast.TypeName.ArrayBounds))
}

// nameOfType returns x in x::regtype::oid, if that is a string or $n::text. Otherwise it returns nil.
func nameOfType(cast *ast.TypeCast) *ast.Node {
	inner := cast.GetArg().GetTypeCast()
	if castName(cast) != "oid" || castName(inner) != "regtype" {
		return nil
	}
	text := inner.Arg.GetTypeCast()
	if inner.Arg.GetAConst().GetSval() != nil || castName(text) == "text" && text.Arg.GetParamRef() != nil {
		return inner.Arg
	}
	return nil
}

// homeOIDSQL stands for $1::regtype::oid. regtype takes the digits of an OID too.
const homeOIDSQL = `(case when $1::pg_catalog.text ~ '^[0-9]+$' then $1::pg_catalog.text::pg_catalog.oid else (
	select h.oid from pg_catalog.pg_type t join pg_catalog.pg_namespace n on n.oid = t.typnamespace,
		` + homePrefix + `pg_type h join ` + homePrefix + `pg_namespace m on m.oid = h.typnamespace
	where t.oid = $1::pg_catalog.regtype and h.typname = t.typname and m.nspname = n.nspname) end)::pg_catalog.oid`

// homeRowsFormat takes a catalog, the condition for its built-in rows, and the home shard's other rows.
const homeRowsFormat = `(select * from pg_catalog.%[1]s where %[2]s union all select * from pg_catalog.unnest(
	pg_catalog.convert_from(pg_catalog.decode('%[3]s', 'base64'), 'UTF8')::pg_catalog.%[1]s[]))`

// homePrefix marks a catalog in the tree. Its rows go into the text afterwards, so only the server parses them.
const homePrefix = "ringside_home_"

// ReplaceTypeCatalogs returns the text of a statement that is WithHomeRows, given pgcatalog.Identifiers.Rows of the
// home shard. It is slow, and may run on any goroutine.
func ReplaceTypeCatalogs(sql string, rows map[string]string) (string, error) {
	tree, err := syntax.Parse(sql)
	if err != nil || strings.Contains(strings.ToLower(sql), homePrefix) {
		return "", cmp.Or(err, errors.New("the statement has a name of ringside's own"))
	}
	syntax.Walk(tree, func(node syntax.Message) bool {
		switch n := node.(type) {
		case *ast.RangeVar:
			if isTypeCatalog(n.Relname) {
				n.Alias = cmp.Or(n.Alias, &ast.Alias{Aliasname: n.Relname})
				n.Catalogname, n.Schemaname, n.Relname, n.Inh = "", "", homePrefix+n.Relname, true
			}
		case *ast.Node:
			if name := nameOfType(n.GetTypeCast()); name != nil {
				err = cmp.Or(err, replaceByHomeOID(n, name))
				return false
			}
		}
		return true
	})
	if err == nil {
		sql, err = syntax.Deparse(tree)
	}
	for catalog, builtIn := range typeCatalogs {
		encoded := base64.StdEncoding.EncodeToString([]byte(rows[catalog]))
		sql = strings.ReplaceAll(sql, homePrefix+catalog, fmt.Sprintf(homeRowsFormat, catalog, builtIn, encoded))
	}
	return sql, err
}

func replaceByHomeOID(cast, name *ast.Node) error {
	lookup, err := syntax.ParseExpr(homeOIDSQL)
	if err != nil {
		return err
	}
	syntax.Walk(lookup, func(node syntax.Message) bool {
		n, _ := node.(*ast.Node)
		if n.GetParamRef() == nil {
			return true
		}
		n.Node = syntax.Clone(name).Node
		return false
	})
	cast.Node = lookup.Node
	return nil
}
