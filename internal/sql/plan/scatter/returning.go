package scatter

import (
	"slices"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sql/syntax"
)

// This file binds RETURNING, which from PostgreSQL 18 on may name two versions of the written row: OLD and NEW. The
// server that writes a row has both, so they work wherever the write is sent as one statement.

// rowVersions names that feature in refusals.
const rowVersions = "RETURNING with OLD or NEW"

// bindReturning binds a clause, which may be nil, and returns the names of its columns. own is the write's target.
func (b *binder) bindReturning(clause *ast.ReturningClause, own *source, sc *scope) (names []string) {
	if clause == nil {
		return nil
	}
	inner := &scope{outer: sc.outer, sources: slices.Clone(sc.sources)}
	for _, n := range clause.Options {
		option := n.GetReturningOption()
		version := b.bindVersion(option.Value, own)
		option.Value = version.alias
		inner.sources = append(inner.sources, version)
	}
	kinds := []ast.ReturningOptionKind{
		ast.ReturningOptionKind_RETURNING_OPTION_OLD, ast.ReturningOptionKind_RETURNING_OPTION_NEW,
	}
	for i, name := range []string{"old", "new"} {
		renamed := slices.ContainsFunc(clause.Options, func(n *ast.Node) bool {
			return n.GetReturningOption().Option == kinds[i]
		})
		taken := inner.source(syntax.NameList(name)) != nil
		if renamed || taken || !mayName(clause, name, inner) {
			continue
		}
		version := b.bindVersion(name, own)
		inner.sources = append(inner.sources, version)
		if version.alias != name {
			option := &ast.ReturningOption{Option: kinds[i], Value: version.alias}
			clause.Options = append(clause.Options, &ast.Node{Node: &ast.Node_ReturningOption{ReturningOption: option}})
		}
	}
	clause.Exprs, names, _ = b.bindTargets(clause.Exprs, inner)
	return names
}

// mayName reports whether a clause has a name as a qualifier, or alone while no column has it.
func mayName(clause *ast.ReturningClause, name string, sc *scope) (found bool) {
	column, open := sc.column(name)
	isColumn := column != nil || len(open) > 0
	walk(list(clause.Exprs...), func(n *ast.Node) bool {
		fields := n.GetColumnRef().GetFields()
		if len(fields) == 2 || len(fields) == 1 && !isColumn {
			found = found || fields[0].GetString_().GetSval() == name
		}
		return !found
	})
	return found
}

// bindVersion returns the source for a version of the target's row.
func (b *binder) bindVersion(name string, own *source) *source {
	version := otherRowOf(own, name, b.newAlias(name))
	b.versions[version.alias] = true
	return version
}

// otherRowOf returns a source that has the columns of a write's target, and that only qualified names reach.
func otherRowOf(own *source, name, alias string) *source {
	s := &source{name: name, alias: alias, joined: true}
	for _, c := range own.columns {
		s.columns = append(s.columns, column{c.name, columnRef(alias, c.name)})
	}
	if len(own.open) > 0 {
		s.open = []string{alias}
	}
	return s
}

// usesVersions reports whether a tree refers to OLD or NEW of a write around it.
func (fs *facts) usesVersions(root syntax.Message) bool { return usedBy(root).within(fs.versions) > 0 }

// refuseGatheredVersions refuses a subquery of RETURNING that needs both a version of the row and other shards' rows.
func (fs *facts) refuseGatheredVersions(d dml) {
	walk(list(d.returning.GetExprs()...), func(n *ast.Node) bool {
		if n.GetSubLink() != nil && fs.usesVersions(n) && fs.traitsOf(n)&sharded != 0 {
			fs.unsupported("a subquery of " + rowVersions)
		}
		return true
	})
}

// refuseStagedVersions refuses a write that returns a version of its row, in a statement that runs in stages. These
// compute parts of RETURNING, and its columns' types, by queries, which have neither version.
func (fs *facts) refuseStagedVersions(steps []step) {
	for _, step := range steps {
		if d, writes := dmlOf(step.statement); writes && fs.usesVersions(list(d.returning.GetExprs()...)) {
			fs.refuse(rowVersions+" is supported on several shards only if each can run the write as it is",
				"Select and lock the rows first, and then write them by their keys.")
		}
	}
}
