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
	ownsSchemaStatement = wire.Own(pgcatalog.OwnsSchemaSQL)

	ownLargeObjectsStatement = wire.Own(pgcatalog.OwnLargeObjectsSQL)
)

// refuseOwnObjects returns 42501 for a statement that would change one.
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

// mayHaveOwnRelations reports whether a name may stand for a relation that only the client's sessions see.
func (tx *Transaction) mayHaveOwnRelations() bool {
	return tx.ddl.Ran() || tx.effects.Has(bind.SessionState) ||
		slices.ContainsFunc(tx.c.held, func(s *Session) bool { return len(s.temporary) > 0 })
}

// OwnLargeObjects returns the OIDs of ringside's large objects, in decimal.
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

// fetchAtHome sends no Sync, which would end an implicit transaction.
func (tx *Transaction) fetchAtHome(question *wire.Statement, values ...[]byte) ([][][]byte, error) {
	s, err := tx.attachFor(plan.Home)
	if err != nil {
		return nil, err
	}
	answer := s.Ask(question, values...)
	err = s.Await()
	return answer.Rows, err
}

// dumpHeader follows the two settings by which every dump of pg_dump begins, and which applications do not set.
type dumpHeader struct{ functionBodies, xmlOption bool }

func (h *dumpHeader) note(settings []string) {
	h.functionBodies = h.functionBodies || slices.Contains(settings, "check_function_bodies")
	h.xmlOption = h.xmlOption || slices.Contains(settings, "xmloption")
}

// Restores reports whether the client is loading a dump.
func (c *Client) Restores() bool { return c.dump.functionBodies && c.dump.xmlOption }
