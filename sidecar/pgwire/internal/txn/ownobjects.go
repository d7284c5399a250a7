package txn

import (
	"slices"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
)

// This file keeps clients from changing ringside's own objects, without which no sidecar can serve.

var (
	// ownsSchemaStatement returns a row if one of the roles in $1 owns the schema ringside.
	ownsSchemaStatement = wire.Own(pgcatalog.OwnsSchemaSQL)

	// ownLargeObjectsStatement lists the OIDs of ringside's own large objects.
	ownLargeObjectsStatement = wire.Own(pgcatalog.OwnLargeObjectsSQL)
)

// refuseOwnObjects returns 42501 if a statement would change one of ringside's own database objects. own is what the
// statement's plan says of such objects. For DROP OWNED it queries the home shard.
func (tx *Transaction) refuseOwnObjects(own *plan.OwnObjects, schema *bind.Schema) error {
	changed := own.Changed
	if name := own.ChangedByPath(schema, tx.c.dialect.SearchPath); name != "" && !tx.mayHaveOwnRelations() {
		changed = name
	}
	if len(own.DropsOwnedBy) > 0 {
		rows, err := tx.fetchAtHome(ownsSchemaStatement, wire.Array(wire.OIDBytea, own.DropsOwnedBy))
		if err != nil {
			return err
		}
		if len(rows) > 0 {
			changed = "the schema ringside"
		}
	}
	if changed == "" {
		return nil
	}
	return sqlerr.Refuse(sqlerr.NoPrivilege,
		"Name only the application's objects. To remove ringside's, run `ringside uninstall`.",
		"permission denied to change %s through the SQL port: it belongs to ringside", changed)
}

// mayHaveOwnRelations reports whether the client may have relations that only its sessions see: temporary ones, or
// those of uncommitted DDL. A name may then mean another relation than in the sidecar's copy of the system catalogs.
func (tx *Transaction) mayHaveOwnRelations() bool {
	return tx.ddl.Ran() || tx.effects.Has(bind.SessionState) ||
		slices.ContainsFunc(tx.c.held, func(s *Session) bool { return len(s.temporary) > 0 })
}

// OwnLargeObjects returns the set of the OIDs of ringside's own large objects, in decimal. It queries the home shard
// within the transaction, or the shard that the client has named.
func (tx *Transaction) OwnLargeObjects() (oids map[string]bool, err error) {
	rows, err := tx.fetchAtHome(ownLargeObjectsStatement)
	if err != nil {
		return nil, err
	}
	oids = map[string]bool{}
	for _, row := range rows {
		oids[string(row[0])] = true
	}
	return oids, nil
}

// fetchAtHome runs question with the parameters values in the transaction's session on the home shard, and returns its
// rows. If the client has named a shard, it uses that one instead. The session becomes the current one. fetchAtHome
// sends no Sync, which would end an implicit transaction.
func (tx *Transaction) fetchAtHome(question *wire.Statement, values ...[]byte) ([][][]byte, error) {
	s, err := tx.attachFor(plan.Home)
	if err != nil {
		return nil, err
	}
	answer := s.Ask(question, values...)
	err = s.Await()
	return answer.Rows, err
}

// dumpHeader recognizes a client that restores a dump. Every dump of pg_dump begins by making two settings that
// applications do not make.
type dumpHeader struct {
	// functionBodies is true once the client has set check_function_bodies, as every dump of pg_dump does at its start.
	functionBodies bool
	// xmlOption is true once the client has set xmloption, as every dump of pg_dump does at its start.
	xmlOption bool
}

// note records whether check_function_bodies and xmloption, which every dump of pg_dump sets at its start, are among
// settings, the names that a SET has changed.
func (h *dumpHeader) note(settings []string) {
	h.functionBodies = h.functionBodies || slices.Contains(settings, "check_function_bodies")
	h.xmlOption = h.xmlOption || slices.Contains(settings, "xmloption")
}

// IsRestoringDump reports whether the client seems to be restoring a dump, because it has made the settings with which
// pg_dump's output begins. DISCARD ALL makes the sidecar forget that.
func (c *Client) IsRestoringDump() bool { return c.dump.functionBodies && c.dump.xmlOption }
