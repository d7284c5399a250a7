package uninstall

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"ringside/internal/display"
	"ringside/internal/each"
	"ringside/shard/origin"
)

// planDatabase adds the steps of one database to the plan.
func (s *survey) planDatabase(ctx context.Context, db *database) {
	for _, h := range []half{db.asShard, db.asCatalog} {
		if !h.foreign || !h.claimed {
			continue
		}
		whose := "another cluster"
		if h.topology != nil {
			whose = h.topology.Identity().String()
		}
		s.plan.leave("%v: the schema ringside serves %s, which is not the cluster of this file's catalog", db, whose)
	}
	var steps []Step
	err := db.read(ctx, func(tx pgx.Tx) (err error) {
		steps, err = s.databaseSteps(ctx, tx, db)
		return err
	})
	if err != nil {
		s.plan.refuse("%v cannot be read (%v): its dsn must name the role that installed ringside", db, err)
	}
	s.plan.add(db.String(), steps)
}

func (s *survey) databaseSteps(ctx context.Context, tx pgx.Tx, db *database) ([]Step, error) {
	slots, readers, err := s.findSlots(ctx, tx, db)
	if err != nil {
		return nil, err
	}
	objects, err := db.findObjects(ctx, tx)
	if err != nil {
		return nil, err
	}
	if db.asShard.ours() || len(slots) > 0 { // the slot shows whose it is after an operator has dropped the schema
		published, err := s.findPublication(ctx, tx, db, readers)
		if err != nil {
			return nil, err
		}
		objects = append(objects, published...)
	}
	// The publication goes first, since a column list may name the column ringside_vnode.
	var steps []Step
	for _, o := range ofKind(objects, publication) {
		steps = append(steps, db.step("the publication "+o.Name, object{}, `drop publication if exists `+o.Name))
	}
	for _, one := range slots {
		steps = append(steps, Step{"the replication slot " + one.Name, func(ctx context.Context) error {
			_, err := db.conn.Exec(ctx, `select pg_catalog.pg_drop_replication_slot($1::text::name)`, one.Name)
			return err
		}})
	}
	s.refuseWithoutRights(db, objects)
	if !db.asShard.ours() && !db.asCatalog.ours() {
		return steps, nil
	}
	dependents, err := findDependents(ctx, tx, objects)
	if err != nil {
		return nil, err
	}
	last, err := s.schemaStep(ctx, tx, db, objects, dependents)
	return slices.Concat(steps, db.tableSteps(objects), []Step{last}), err
}

func (s *survey) refuseWithoutRights(db *database, objects []object) {
	for _, o := range objects {
		what := "table " + o.Table
		switch {
		case o.Owner == "":
			continue
		case o.Table == "":
			what = "ringside's objects"
		}
		s.plan.refuse(`%v: the role may not alter %s: let the dsn name the owner, %s, or, unless that is a superuser, `+
			`run "grant %[3]s to ROLE"`,
			db, what, o.Owner)
	}
}

// tableSteps takes ringside's objects off the application's tables. The guards go first: they may need the others.
func (db *database) tableSteps(objects []object) []Step {
	var steps []Step
	for _, o := range ofKind(objects, trigger) {
		sql := `drop trigger if exists ` + o.Name + ` on ` + o.Table
		if strings.HasPrefix(o.Name, "ringside_reference") { // on a copy the application's triggers are disabled
			sql = fmt.Sprintf(`select ringside.detach_reference(%d::pg_catalog.oid)`, o.TableOID)
		}
		steps = append(steps, db.step("the trigger "+o.Name+" on "+o.Table, o, sql))
	}
	for _, o := range ofKind(objects, index) {
		steps = append(steps, Step{"the index " + o.Name, func(ctx context.Context) error {
			return db.concurrently(ctx, o, `drop index concurrently if exists `+o.Name)
		}})
	}
	for _, o := range ofKind(objects, partitionedIndex) { // the server cannot drop it concurrently
		steps = append(steps, db.step("the index "+o.Name, o, `drop index if exists `+o.Name))
	}
	for _, o := range ofKind(objects, column) {
		steps = append(steps, db.step("the column "+o.Name+" of "+o.Table, o,
			`alter table `+o.Table+` drop column if exists `+o.Name))
	}
	return steps
}

// schemaSQL describes the schema. An operator has made it for ringside if it has a comment, if its owner could not have
// made it, or if that role owns none of ringside's tables. Its readers are the roles that have only the right that
// ringside gives to backups, to the owners of sharded tables and to the users of the SQL endpoint.
const schemaSQL = `select obj_description(n.oid, 'pg_namespace') is not null
		or not has_database_privilege(n.nspowner, current_database(), 'create')
		or not exists (select from pg_class where relnamespace = n.oid and relowner = n.nspowner),
	array(select a.grantee::regrole::text from aclexplode(n.nspacl) a
		where a.grantee not in (0, n.nspowner) and pg_has_role(n.nspowner, 'usage')
		group by a.grantee having bool_and(a.privilege_type = 'USAGE' and not a.is_grantable) order by 1),
	exists (select from pg_db_role_setting s join pg_database d on d.oid = s.setdatabase
		where d.datname = current_database() and s.setrole = to_regrole('ringside')
			and 'search_path=public' = any (s.setconfig)),
	coalesce(obj_description(to_regclass('ringside.schema_version'), 'pg_class') = $1::text, false),
	quote_ident(current_database())
from pg_namespace n where n.nspname = 'ringside'`

// schemaStep returns the one transaction that drops the schema's objects, and refuses for what depends on any object.
func (s *survey) schemaStep(
	ctx context.Context, tx pgx.Tx, db *database, objects []object, dependents []dependent,
) (Step, error) {
	var operators, hasPath, setPath bool
	var readers []string
	var name string
	err := tx.QueryRow(ctx, schemaSQL, origin.SearchPathComment).Scan(&operators, &readers, &hasPath, &setPath, &name)
	if err != nil {
		return Step{}, err
	}
	shared := db.asShard.installed && db.asShard.foreign || db.asCatalog.installed && db.asCatalog.foreign
	s.refuseDependents(db, dependents, operators || shared)

	sql, counts := dropStatements(objects)
	what := "the schema ringside, with " + counts
	switch {
	case shared:
		what = counts + " in the schema ringside"
	case operators:
		what = counts + " in the schema ringside"
		s.plan.leave("%v: the schema ringside itself, which was made for ringside and not by it", db)
		if len(readers) > 0 && !slices.ContainsFunc(dependents, func(d dependent) bool { return d.InSchema }) {
			sql = append(sql, `revoke usage on schema ringside from `+strings.Join(readers, ", "))
			what += "; USAGE on it for " + some(readers)
		}
	default:
		sql = append(sql, `drop schema ringside`)
	}
	reset := `alter role ringside in database ` + name + ` reset search_path`
	switch {
	case !hasPath || shared:
	case setPath:
		sql, what = append(sql, reset), what+"; the search_path of the role ringside"
	default:
		s.plan.leave("%v: the search_path of the role ringside, which ringside has not set (%s)", db, reset)
	}
	return db.step(what, object{}, strings.Join(sql, "; ")), nil
}

func (s *survey) refuseDependents(db *database, dependents []dependent, schemaStays bool) {
	for _, d := range dependents {
		switch {
		case !d.InSchema:
			s.plan.refuse("%v: %s uses %s: drop it, or define it without that", db, d.What, d.On)
		case !schemaStays:
			s.plan.refuse(`%v: %s is in the schema ringside and is not ringside's: move it by "alter ... set schema `+
				`public", or drop it`, db, d.What)
		}
	}
}

// dropStatements drops the objects that are not on the application's tables, and counts them for people. Pure.
func dropStatements(objects []object) (sql []string, counts string) {
	var parts []string
	for _, k := range []kind{ownView, ownTable, ownFunction, largeObject} {
		names := each.Map(ofKind(objects, k), func(o object) string { return o.Name })
		switch {
		case len(names) == 0:
			continue
		case k == largeObject:
			sql = append(sql, `select pg_catalog.lo_unlink('`+strings.Join(names, `'), pg_catalog.lo_unlink('`)+`')`)
		default:
			sql = append(sql, fmt.Sprintf("drop %s %s", k, strings.Join(names, ", ")))
		}
		parts = append(parts, display.Count(len(names), string(k)))
	}
	return sql, strings.Join(parts, ", ")
}
