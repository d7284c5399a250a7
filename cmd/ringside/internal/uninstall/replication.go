package uninstall

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgcatalog"
	"ringside/shard/cdc"
)

// slot is a logical replication slot of a database.
type slot struct {
	Name string
	// Stream is the command of the slot's reader; empty if there is none, or the role may not see it.
	Stream string
}

const slotsSQL = `select s.slot_name::text, coalesce((select a.query from pg_stat_activity a
	where a.pid = s.active_pid and a.query ~ '^START_REPLICATION'), '')
from pg_replication_slots s where s.database = current_database() and s.plugin = 'pgoutput' order by 1`

// slotNames returns the names that the cluster's slot may have in a database.
func (s *survey) slotNames(db *database) []string {
	if db.asShard.foreign || s.topology == nil {
		return nil
	}
	names := []string{db.slot}
	for _, shard := range append([]string{db.shardName}, db.shards...) {
		names = append(names, cdc.SlotName(shard), cdc.ClusterSlotName(s.topology.ID(), shard))
	}
	return names
}

// findSlots returns the cluster's slots, and those of readers that are no sidecars.
func (s *survey) findSlots(ctx context.Context, tx pgx.Tx, db *database) (own, readers []slot, err error) {
	all, err := collect[slot](ctx, tx, slotsSQL)
	names := s.slotNames(db)
	for _, one := range all {
		switch {
		case slices.Contains(names, one.Name):
			own = append(own, one)
		case !strings.HasPrefix(one.Name, "ringside_"):
			readers = append(readers, one)
		case !db.asShard.foreign:
			s.plan.leave("%v: the replication slot %s is not this cluster's. It retains WAL: if its cluster is "+
				"gone, run select pg_drop_replication_slot('%[2]s')", db, one.Name)
		}
	}
	if len(own) == 0 || err != nil {
		return own, readers, err
	}
	var may bool
	err = tx.QueryRow(ctx, `select rolsuper or rolreplication from pg_roles where rolname = current_user`).Scan(&may)
	if err == nil && !may && !mayDropSlots(ctx, tx) {
		s.plan.refuse("%v: the role may not drop the replication slot %s: give it the attribute REPLICATION, or let a "+
			"superuser run select pg_drop_replication_slot('%[2]s')", db, own[0].Name)
	}
	return own, readers, err
}

// mayDropSlots tries the right, which a managed service may give in its own way, with a name that no slot can have.
func mayDropSlots(ctx context.Context, tx pgx.Tx) bool {
	return pgcatalog.SQLState(pgx.BeginFunc(ctx, tx, func(tx pgx.Tx) error {
		_, err := tx.Exec(ctx, `select pg_drop_replication_slot('ringside: no slot')`)
		return err
	})) != codeNotPermitted
}

// publicationSQL describes the publication $1. An operator has made it if it is of a form that ringside never makes,
// has another owner than ringside's, or is older than the schema.
const publicationSQL = `select p.tableoid::bigint, p.oid::bigint,
	case when pg_has_role(p.pubowner, 'usage') then '' else p.pubowner::regrole::text end,
	p.puballtables or obj_description(p.oid, 'pg_publication') is not null
		or coalesce(p.oid < to_regnamespace('ringside')::oid, false)
		or p.pubowner <> coalesce((select relowner from pg_class where oid = to_regclass('ringside.cdc')), 0)
			and pg_get_userbyid(p.pubowner) <> current_user,
	not exists (select from pg_publication other where other.oid <> p.oid)
from pg_publication p where p.pubname = $1::text`

// findPublication returns the publication if it is ringside's, and refuses if another reader needs it.
func (s *survey) findPublication(ctx context.Context, tx pgx.Tx, db *database, readers []slot) ([]object, error) {
	o := object{Kind: publication, Name: cdc.Publication}
	var operators, only bool
	err := tx.QueryRow(ctx, publicationSQL, o.Name).Scan(&o.Class, &o.OID, &o.Owner, &operators, &only)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	if operators {
		s.plan.leave("%v: the publication %s, which ringside has not made", db, o.Name)
		return nil, nil
	}
	const cure = `to keep it, run "alter publication ringside rename to NAME", and give the subscriber that name`
	for _, reader := range readers {
		switch {
		case only || reader.asksFor(o.Name):
			s.plan.refuse("%v: the subscriber of the replication slot %s reads the publication %s: %s",
				db, reader.Name, o.Name, cure)
		case reader.Stream == "":
			s.plan.warn("%v: the server does not say whether the subscriber of the replication slot %s reads the "+
				"publication %s: %s", db, reader.Name, o.Name, cure)
		}
	}
	return []object{o}, nil
}

// asksFor reports whether the slot's reader has named a publication: ... publication_names '"a","b"'). Pure.
func (s slot) asksFor(name string) bool {
	_, options, _ := strings.Cut(s.Stream, "publication_names")
	_, list, _ := strings.Cut(options, "'")
	list, _, _ = strings.Cut(list, "'")
	return slices.ContainsFunc(strings.Split(list, ","), func(n string) bool { return strings.Trim(n, `" `) == name })
}
