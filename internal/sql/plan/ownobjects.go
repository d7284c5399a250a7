package plan

import (
	"regexp"
	"slices"
	"strings"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

// ownName is that of ringside's schema and of its publication.
const ownName = "ringside"

// OwnObjects says what a statement does to the objects that ringside keeps in a database.
type OwnObjects struct {
	// Changed names one that it writes, alters or drops, and that no client may. Empty: none.
	Changed string
	// Adjusts says that it grants a right on one, or changes ringside's publication or one of its triggers on a user's
	// table. An operator may need to, and the sidecars repair those two.
	Adjusts bool
	// DropsOwnedBy are the roles of DROP OWNED; "" stands for the client's.
	DropsOwnedBy []string

	unqualified []string // relations that it changes, which are ringside's if the search path leads there
	dumpForm    bool
}

// IsAsInDump reports whether the statement concerns one of ringside's objects and nothing else, as those of pg_dump do.
func (o *OwnObjects) IsAsInDump() bool { return o.dumpForm && (o.Changed != "" || o.Adjusts) }

// hasDumpForm reports whether pg_dump writes statements like this one. Each of those acts on a single object.
func hasDumpForm(tree *ast.Node) bool {
	switch tree.Node.(type) {
	case *ast.Node_DoStmt, *ast.Node_SelectStmt, *ast.Node_UpdateStmt, *ast.Node_DeleteStmt, *ast.Node_MergeStmt:
		return false
	}
	return max(len(tree.GetDropStmt().GetObjects()), len(tree.GetTruncateStmt().GetRelations()),
		len(tree.GetGrantStmt().GetObjects()), len(tree.GetAlterTableStmt().GetCmds())) <= 1
}

// ChangedByPath is Changed for a name without a schema.
func (o *OwnObjects) ChangedByPath(schema *bind.Schema, path []string) string {
	for _, name := range o.unqualified {
		found, known := schema.Qualify(path, bind.Name{Name: name})
		presumed := !known && slices.Index(path, ownName) == 0 // the catalogs may not be loaded yet
		if found.Schema == ownName || presumed {
			return ownName + "." + name
		}
	}
	return ""
}

// note takes a statement, and those that a DO block shows.
func (o *OwnObjects) note(tree *ast.Node, changes []bind.Change) {
	for _, c := range changes {
		o.relation(c.Relation)
	}
	switch n := tree.GetNode().(type) {
	case *ast.Node_SelectStmt, *ast.Node_InsertStmt, *ast.Node_UpdateStmt, *ast.Node_DeleteStmt, *ast.Node_CopyStmt:
	case *ast.Node_DoStmt:
		for _, inner := range bind.BlockStatements(syntax.Option(n.DoStmt.Args, "as").GetArg().GetString_().GetSval()) {
			o.note(inner, nil)
		}
	default:
		syntax.Walk(tree, o.visit)
	}
}

func (o *OwnObjects) visit(node syntax.Message) bool {
	switch n := node.(type) {
	case *ast.VacuumStmt, *ast.ReindexStmt, *ast.ClusterStmt, *ast.TableLikeClause:
		return false
	case *ast.CreateStmt:
		o.created(n.Relation)
	case *ast.ViewStmt:
		o.created(n.View)
	case *ast.CreateSeqStmt:
		o.created(n.Sequence)
	case *ast.AlterSeqStmt:
		o.relation(bind.RelationName(n.Sequence))
	case *ast.CreateSchemaStmt:
		o.Adjusts = o.Adjusts || n.Schemaname == ownName
	case *ast.CreateFunctionStmt:
		o.function(n.Funcname)
	case *ast.AlterFunctionStmt:
		o.function(n.Func.GetObjname())
	case *ast.CreateTrigStmt:
		o.relation(bind.RelationName(n.Relation))
		o.trigger(n.Trigname)
	case *ast.AlterTableCmd:
		if n.Subtype == ast.AlterTableType_AT_EnableAlwaysTrig || n.Subtype == ast.AlterTableType_AT_DisableTrig {
			o.trigger(n.Name)
		}
	case *ast.TruncateStmt:
		o.objects(ast.ObjectType_OBJECT_TABLE, n.Relations...)
	case *ast.DropStmt:
		o.objects(n.RemoveType, n.Objects...)
	case *ast.CommentStmt:
		o.objects(n.Objtype, n.Object)
	case *ast.AlterOwnerStmt:
		o.objects(n.ObjectType, n.Object)
	case *ast.AlterObjectSchemaStmt:
		o.relation(bind.RelationName(n.Relation))
		o.objects(n.ObjectType, n.Object)
	case *ast.RenameStmt:
		o.relation(bind.RelationName(n.Relation))
		o.objects(n.RenameType, n.Object)
		if n.RenameType == ast.ObjectType_OBJECT_SCHEMA {
			o.schema(n.Subname)
		}
	case *ast.GrantStmt:
		o.grant(n)
	case *ast.DropOwnedStmt:
		for _, role := range n.Roles {
			o.DropsOwnedBy = append(o.DropsOwnedBy, role.GetRoleSpec().GetRolename())
		}
	case interface{ GetPubname() string }:
		o.Adjusts = o.Adjusts || n.GetPubname() == ownName
		return false
	case interface{ GetRelation() *ast.RangeVar }: // ALTER TABLE, indexes, rules, and the writes of PREPARE
		o.relation(bind.RelationName(n.GetRelation()))
	case interface{ GetTable() *ast.RangeVar }: // policies
		o.relation(bind.RelationName(n.GetTable()))
	}
	return true
}

func (o *OwnObjects) grant(g *ast.GrantStmt) {
	kind := g.Objtype
	if g.Targtype == ast.GrantTargetType_ACL_TARGET_ALL_IN_SCHEMA {
		kind = ast.ObjectType_OBJECT_SCHEMA
	}
	var on OwnObjects
	on.objects(kind, g.Objects...)
	o.Adjusts = o.Adjusts || on.Changed != ""
	// A single role's rights must be revoked before that role can be dropped.
	isPublic := func(n *ast.Node) bool { return n.GetRoleSpec().GetRoletype() == ast.RoleSpecType_ROLESPEC_PUBLIC }
	if on.Changed != "" && !g.IsGrant && slices.ContainsFunc(g.Grantees, isPublic) {
		o.Changed = on.Changed
	}
}

func (o *OwnObjects) objects(kind ast.ObjectType, objects ...*ast.Node) {
	for _, object := range objects {
		switch parts := object.GetList().GetItems(); {
		case object.GetRangeVar() != nil:
			o.relation(bind.RelationName(object.GetRangeVar()))
		case object.GetObjectWithArgs() != nil:
			o.function(object.GetObjectWithArgs().Objname)
		case kind == ast.ObjectType_OBJECT_SCHEMA:
			o.schema(object.GetString_().GetSval())
		case kind == ast.ObjectType_OBJECT_PUBLICATION:
			o.Adjusts = o.Adjusts || object.GetString_().GetSval() == ownName
		case len(parts) > 0:
			if kind == ast.ObjectType_OBJECT_TRIGGER {
				o.trigger(bind.QualifiedName(parts).Name)
			}
			if name, ok := relationOf(kind, object); ok {
				o.relation(name)
			}
		}
	}
}

func (o *OwnObjects) schema(name string) {
	if name == ownName {
		o.Changed = "the schema " + ownName
	}
}

func (o *OwnObjects) created(r *ast.RangeVar) {
	if r.GetSchemaname() == ownName {
		o.relation(bind.RelationName(r))
	}
}

func (o *OwnObjects) relation(name bind.Name) {
	switch {
	case !IsOwnRelation(name.Name):
	case name.Schema == ownName:
		o.Changed = name.String()
	case name.Schema == "":
		o.unqualified = append(o.unqualified, name.Name)
	}
}

func (o *OwnObjects) function(parts []*ast.Node) {
	if name := bind.QualifiedName(parts); name.Schema == ownName && pgcatalog.IsOwnFunction(name.Name) {
		o.Changed = name.String()
	}
}

func (o *OwnObjects) trigger(name string) {
	for _, prefix := range []string{"ringside_guard", "ringside_report_", "ringside_reference"} {
		o.Adjusts = o.Adjusts || strings.HasPrefix(name, prefix)
	}
}

// ownIndexesAndSequences are those in the schema ringside that no constraint or serial column has made.
var ownIndexesAndSequences = []string{
	"move_part_move", "move_part_open", "outbox_key", "override_vnode", "owner_away", "reference_change_xid_idx",
	"reference_change_old_place_idx", "reference_change_new_place_idx", "commit_stamp",
}

// restIndex matches the names of one more index, which says whether the shard is at rest (shard/origin/sql/45-rest.sql).
var restIndex = regexp.MustCompile(`^rests_(not|[0-9a-f]{32})$`)

// IsOwnRelation reports whether ringside has a table, view, sequence or index of this name in its schema.
func IsOwnRelation(name string) bool {
	table := strings.TrimSuffix(strings.TrimSuffix(name, "_id_seq"), "_seq_seq")
	return pgcatalog.IsOwnRelation(table) || slices.Contains(ownIndexesAndSequences, name) || restIndex.MatchString(name)
}
