package sqlroute

import (
	"slices"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sqltree"
)

// definition analyzes what is no other kind of statement: it defines, alters or maintains objects. The expressions and
// queries in it are stored rather than run, so its functions do not count.
func (a *analyzer) definition(tree *ast.Node) {
	a.Kind, a.Effects = DDL, Alters
	sqltree.Walk(tree, func(node sqltree.Message) bool {
		a.noteObjects(node)
		if needsNoTransaction(node) {
			a.Effects |= NoTransaction
		}
		if why := homeOnly(node); why != "" {
			a.home = why
		}
		return true
	})
	if a.Kind == Refused {
		a.Effects = 0
		return
	}
	if tree.GetTruncateStmt() != nil {
		a.Effects |= Writes
	}
	if a.home == "" {
		return
	}
	// The schema knows no temporary objects, so a statement that reads a sharded table through one would go unnoticed.
	a.Kind, a.unconfined = Query, temporaryReader
	if a.home == temporaryObjects {
		a.Effects |= SessionState
	}
	switch n := tree.Node.(type) {
	case *ast.Node_ViewStmt:
		a.relations, a.temporary = nil, n.ViewStmt.View.Relname
		effects := a.Effects
		a.query(n.ViewStmt.Query)
		a.Effects, a.outline, a.unconfined, a.settingNames = effects, nil, temporaryReader, nil
	case *ast.Node_CreateFunctionStmt:
		a.body = string(a.text.Text)
	case *ast.Node_CreateStmt:
		a.relations, a.temporary = nil, n.CreateStmt.Relation.Relname
	default:
		a.relations = nil
	}
}

// Relations returns the names without a schema that DDL has for relations, which may be a session's temporary ones, and
// whether it has others too. The relation that it creates is one of the others.
func (s *Statement) Relations() (unqualified []string, others bool) {
	created := slices.Index(s.relations, s.created)
	for i, r := range s.relations {
		if r.schema == "" && i != created {
			unqualified = append(unqualified, r.name)
		}
	}
	return unqualified, len(unqualified) < len(s.relations)
}

// noteObjects notes the relations and settings that one node of a definition names.
func (a *analyzer) noteObjects(node sqltree.Message) {
	switch n := node.(type) {
	case *ast.RangeVar:
		a.relations = append(a.relations, relationName(n))
	case *ast.CreateStmt:
		a.created = relationName(n.Relation)
	case *ast.ViewStmt:
		a.created = relationName(n.View)
	case *ast.CreateSeqStmt:
		a.created = relationName(n.Sequence)
	case *ast.CompositeTypeStmt:
		a.created = relationName(n.Typevar)
	case *ast.VariableSetStmt:
		a.refuseReserved(n)
	case *ast.DropStmt:
		for _, object := range n.Objects {
			a.noteRelationOf(n.RemoveType, object)
		}
	case *ast.CommentStmt:
		a.noteRelationOf(n.Objtype, n.Object)
	case *ast.SecLabelStmt:
		a.noteRelationOf(n.Objtype, n.Object)
	}
}

// noteRelationOf notes the relation that an object is or belongs to, where the grammar gives it as a list of names.
func (a *analyzer) noteRelationOf(kind ast.ObjectType, object *ast.Node) {
	parts := object.GetList().GetItems()
	switch kind {
	case ast.ObjectType_OBJECT_TABLE, ast.ObjectType_OBJECT_INDEX, ast.ObjectType_OBJECT_VIEW,
		ast.ObjectType_OBJECT_SEQUENCE, ast.ObjectType_OBJECT_FOREIGN_TABLE:
	case ast.ObjectType_OBJECT_COLUMN, ast.ObjectType_OBJECT_TABCONSTRAINT, ast.ObjectType_OBJECT_TRIGGER,
		ast.ObjectType_OBJECT_RULE, ast.ObjectType_OBJECT_POLICY:
		parts = parts[:max(len(parts)-1, 0)]
	default:
		return
	}
	name := qualifiedName(parts)
	a.relations = append(a.relations, name)
	if isTemporarySchema(name.schema) {
		a.home = temporaryObjects
	}
}

// homeOnly returns why a definition that contains node is the home shard's alone, or nothing.
func homeOnly(node sqltree.Message) string {
	var kind ast.ObjectType
	switch n := node.(type) {
	case *ast.RangeVar:
		if isTemporary(n) {
			return temporaryObjects
		}
	case *ast.CreateFunctionStmt:
		if isTemporarySchema(qualifiedName(n.Funcname).schema) {
			return temporaryObjects
		}
	case *ast.ObjectWithArgs:
		if isTemporarySchema(qualifiedName(n.Objname).schema) {
			return temporaryObjects
		}
	case *ast.AlterSystemStmt, *ast.CheckPointStmt:
		return "it acts on one server"
	case *ast.CreatedbStmt, *ast.DropdbStmt, *ast.AlterDatabaseStmt, *ast.AlterDatabaseSetStmt,
		*ast.AlterDatabaseRefreshCollStmt:
		kind = ast.ObjectType_OBJECT_DATABASE
	case *ast.CreateSubscriptionStmt, *ast.AlterSubscriptionStmt, *ast.DropSubscriptionStmt:
		kind = ast.ObjectType_OBJECT_SUBSCRIPTION
	case *ast.DropStmt:
		kind = n.RemoveType
	case *ast.RenameStmt:
		kind = n.RenameType
	case *ast.AlterOwnerStmt:
		kind = n.ObjectType
	case *ast.AlterObjectSchemaStmt:
		kind = n.ObjectType
	case interface{ GetObjtype() ast.ObjectType }: // ALTER, COMMENT, GRANT, SECURITY LABEL
		kind = n.GetObjtype()
	}
	switch kind {
	case ast.ObjectType_OBJECT_DATABASE:
		return "databases are defined on the home shard"
	case ast.ObjectType_OBJECT_SUBSCRIPTION:
		return "subscriptions are on the home shard"
	case ast.ObjectType_OBJECT_MATVIEW:
		return materializedViews
	case ast.ObjectType_OBJECT_LARGEOBJECT:
		return largeObjects
	}
	return ""
}

// needsNoTransaction reports whether a definition that contains node may refuse to run in a transaction block. For
// REINDEX, CLUSTER and subscriptions that depends on the object.
func needsNoTransaction(node sqltree.Message) bool {
	switch n := node.(type) {
	case *ast.CreatedbStmt, *ast.DropdbStmt, *ast.CreateTableSpaceStmt, *ast.DropTableSpaceStmt, *ast.AlterSystemStmt,
		*ast.ReindexStmt, *ast.ClusterStmt,
		*ast.CreateSubscriptionStmt, *ast.AlterSubscriptionStmt, *ast.DropSubscriptionStmt:
		return true
	case *ast.VacuumStmt:
		return n.IsVacuumcmd
	case *ast.AlterDatabaseStmt:
		return sqltree.Option(n.Options, "tablespace") != nil
	case interface{ GetConcurrent() bool }: // CREATE INDEX, DROP INDEX, DETACH PARTITION
		return n.GetConcurrent()
	}
	return false
}
