package plan

import (
	"slices"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

// definition analyzes what is no other kind of statement: it defines, alters or maintains objects. The expressions and
// queries in it are stored rather than run, so its functions do not count.
func (a *analyzer) definition(tree *ast.Node) {
	a.Kind, a.Effects = DDL, bind.Alters
	a.Defaults = defaultsOf(tree)
	a.Maintains = maintains(tree)
	a.Alteration.ServerWide = isServerWide(tree)
	hasCode := false
	syntax.Walk(tree, func(node syntax.Message) bool {
		a.noteObjects(node)
		hasCode = hasCode || definesCode(node)
		if needsNoTransaction(node) {
			a.Effects |= bind.NoTransaction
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
	if !hasCode {
		a.Definition = a.describeDefinition(tree)
	}
	if tree.GetTruncateStmt() != nil {
		a.Effects |= bind.Writes
	}
	if a.home == "" {
		return
	}
	// The schema knows no temporary objects, so a statement that reads a sharded table through one would go unnoticed.
	a.Kind, a.unconfined = Query, temporaryReader
	if a.home == bind.HomeTemporaryObjects {
		a.Effects |= bind.SessionState
	}
	switch n := tree.Node.(type) {
	case *ast.Node_ViewStmt:
		a.names.Relations, a.temporary = nil, n.ViewStmt.View.Relname
		effects := a.Effects
		a.query(n.ViewStmt.Query)
		a.Effects, a.outline, a.unconfined, a.settingNames = effects, nil, temporaryReader, nil
	case *ast.Node_CreateFunctionStmt:
		a.names.Body, a.unread = string(a.text.Text), string(a.text.Text)
	case *ast.Node_CreateStmt:
		a.names.Relations, a.temporary = nil, n.CreateStmt.Relation.Relname
	default:
		a.names.Relations = nil
	}
}

// Relations returns the names without a schema that DDL has for relations, which may be a session's temporary ones, and
// whether it has others too. The relation that it creates is one of the others.
func (s *Statement) Relations() (unqualified []string, others bool) {
	created := slices.Index(s.names.Relations, s.created)
	for i, r := range s.names.Relations {
		if r.Schema == "" && i != created {
			unqualified = append(unqualified, r.Name)
		}
	}
	return unqualified, len(unqualified) < len(s.names.Relations)
}

// noteObjects notes the relations and settings that one node of a definition names.
func (a *analyzer) noteObjects(node syntax.Message) {
	switch n := node.(type) {
	case *ast.RangeVar:
		a.names.Relations = append(a.names.Relations, bind.RelationName(n))
	case *ast.CreateStmt:
		a.created = bind.RelationName(n.Relation)
	case *ast.ViewStmt:
		a.created, a.Alteration.View = bind.RelationName(n.View), true
	case *ast.AlterTableStmt:
		a.noteAlteration(n)
	case *ast.CreateSeqStmt:
		a.created = bind.RelationName(n.Sequence)
	case *ast.CompositeTypeStmt:
		a.created = bind.RelationName(n.Typevar)
	case *ast.VariableSetStmt:
		a.refuseReserved(n)
	case *ast.DropStmt:
		a.Alteration.DropsVnodeIndex = dropsVnodeIndex(n)
		for _, object := range n.Objects {
			a.noteRelationOf(n.RemoveType, object)
		}
	case *ast.CommentStmt:
		a.noteRelationOf(n.Objtype, n.Object)
	case *ast.SecLabelStmt:
		a.noteRelationOf(n.Objtype, n.Object)
	}
}

func (a *analyzer) noteRelationOf(kind ast.ObjectType, object *ast.Node) {
	name, ok := relationOf(kind, object)
	if !ok {
		return
	}
	a.names.Relations = append(a.names.Relations, name)
	if bind.IsTemporarySchema(name.Schema) {
		a.home = bind.HomeTemporaryObjects
	}
}

// relationOf returns the relation that an object is or belongs to, where the grammar gives it as a list of names.
func relationOf(kind ast.ObjectType, object *ast.Node) (bind.Name, bool) {
	parts := object.GetList().GetItems()
	switch kind {
	case ast.ObjectType_OBJECT_TABLE, ast.ObjectType_OBJECT_INDEX, ast.ObjectType_OBJECT_VIEW,
		ast.ObjectType_OBJECT_SEQUENCE, ast.ObjectType_OBJECT_FOREIGN_TABLE:
	case ast.ObjectType_OBJECT_COLUMN, ast.ObjectType_OBJECT_TABCONSTRAINT, ast.ObjectType_OBJECT_TRIGGER,
		ast.ObjectType_OBJECT_RULE, ast.ObjectType_OBJECT_POLICY:
		parts = parts[:max(len(parts)-1, 0)]
	default:
		return bind.Name{}, false
	}
	return bind.QualifiedName(parts), true
}

// homeOnly returns why a definition that contains node is the home shard's alone, or nothing.
func homeOnly(node syntax.Message) string {
	var kind ast.ObjectType
	switch n := node.(type) {
	case *ast.RangeVar:
		if isTemporary(n) {
			return bind.HomeTemporaryObjects
		}
	case *ast.CreateFunctionStmt:
		if bind.IsTemporarySchema(bind.QualifiedName(n.Funcname).Schema) {
			return bind.HomeTemporaryObjects
		}
	case *ast.ObjectWithArgs:
		if bind.IsTemporarySchema(bind.QualifiedName(n.Objname).Schema) {
			return bind.HomeTemporaryObjects
		}
	case *ast.AlterSystemStmt, *ast.CheckPointStmt:
		return "it acts on one server"
	case *ast.CreatedbStmt, *ast.DropdbStmt, *ast.AlterDatabaseStmt, *ast.AlterDatabaseRefreshCollStmt:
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
		return bind.HomeMaterializedViews
	case ast.ObjectType_OBJECT_LARGEOBJECT:
		return bind.HomeLargeObjects
	}
	return ""
}

// isServerWide gives Alteration.ServerWide.
func isServerWide(tree *ast.Node) bool {
	var kind ast.ObjectType
	switch n := tree.Node.(type) {
	case *ast.Node_CreateRoleStmt, *ast.Node_AlterRoleStmt, *ast.Node_DropRoleStmt, *ast.Node_GrantRoleStmt,
		*ast.Node_CreateTableSpaceStmt, *ast.Node_AlterTableSpaceOptionsStmt, *ast.Node_DropTableSpaceStmt:
		return true
	case *ast.Node_AlterRoleSetStmt:
		return n.AlterRoleSetStmt.Database == ""
	case *ast.Node_RenameStmt:
		kind = n.RenameStmt.RenameType
	case *ast.Node_AlterOwnerStmt:
		kind = n.AlterOwnerStmt.ObjectType
	case *ast.Node_GrantStmt:
		kind = n.GrantStmt.Objtype
	case *ast.Node_CommentStmt:
		kind = n.CommentStmt.Objtype
	case *ast.Node_SecLabelStmt:
		kind = n.SecLabelStmt.Objtype
	}
	return kind == ast.ObjectType_OBJECT_ROLE || kind == ast.ObjectType_OBJECT_TABLESPACE ||
		kind == ast.ObjectType_OBJECT_PARAMETER_ACL
}

// maintains gives Statement.Maintains.
func maintains(tree *ast.Node) bool {
	switch n := tree.Node.(type) {
	case *ast.Node_VacuumStmt, *ast.Node_ReindexStmt, *ast.Node_ClusterStmt, *ast.Node_IndexStmt:
		return true
	case *ast.Node_DropStmt:
		return n.DropStmt.RemoveType == ast.ObjectType_OBJECT_INDEX
	}
	return false
}

// definesCode reports whether a definition that contains node may add code that changes a setting.
func definesCode(node syntax.Message) bool {
	switch n := node.(type) {
	case *ast.CreateFunctionStmt, *ast.CreateExtensionStmt, *ast.AlterExtensionStmt, *ast.ObjectWithArgs,
		*ast.DefineStmt, *ast.CreateDomainStmt, *ast.AlterDomainStmt:
		return true
	case *ast.FuncCall:
		return bind.QualifiedName(n.Funcname).Name == "set_config"
	}
	return false
}

// needsNoTransaction reports whether a definition that contains node may refuse to run in a transaction block. For
// REINDEX, CLUSTER and subscriptions that depends on the object.
func needsNoTransaction(node syntax.Message) bool {
	switch n := node.(type) {
	case *ast.CreatedbStmt, *ast.DropdbStmt, *ast.CreateTableSpaceStmt, *ast.DropTableSpaceStmt, *ast.AlterSystemStmt,
		*ast.ReindexStmt, *ast.ClusterStmt,
		*ast.CreateSubscriptionStmt, *ast.AlterSubscriptionStmt, *ast.DropSubscriptionStmt:
		return true
	case *ast.VacuumStmt:
		return n.IsVacuumcmd
	case *ast.AlterDatabaseStmt:
		return syntax.Option(n.Options, "tablespace") != nil
	case interface{ GetConcurrent() bool }: // CREATE INDEX, DROP INDEX, DETACH PARTITION
		return n.GetConcurrent()
	}
	return false
}

func isTemporary(r *ast.RangeVar) bool {
	return r.GetRelpersistence() == "t" || bind.IsTemporarySchema(r.GetSchemaname())
}
