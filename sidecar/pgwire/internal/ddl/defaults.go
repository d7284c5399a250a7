package ddl

import (
	"ringside/internal/sql/plan"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
)

// This file gives all shards the default settings that DDL gives the home shard's database. Their databases may have
// other names.

// databaseStatement returns the name of the session's database, in UTF-8 and as a quoted identifier.
var databaseStatement = wire.Own(`select pg_catalog.convert_to(name, 'UTF8'), pg_catalog.quote_ident(name)
	from pg_catalog.current_database() name`)

// NamesOtherDatabase reports whether the statement changes the default settings of a database other than the home
// shard's. It must not reach the other shards then. If it names the home shard's database, NamesOtherDatabase arranges
// that each shard gets the statement with the name of its own database.
func (d *Definition) NamesOtherDatabase() (bool, error) {
	named := d.Statement.Plan.Defaults.Database
	if named == "" {
		return false, nil
	}
	rows, err := d.home.Fetch(databaseStatement)
	if err != nil {
		return false, err
	}
	if string(rows[0][0]) != named {
		return true, nil
	}
	d.send = d.sendForOwnDatabase
	return false, nil
}

// sendForOwnDatabase runs in s a DDL statement that changes a database's default settings, such as ALTER DATABASE SET.
// It first replaces the database's name in the statement with that of the database to which s is connected.
func (d *Definition) sendForOwnDatabase(s *backend.Backend) error {
	rows, err := s.Fetch(databaseStatement)
	if err != nil {
		return err
	}
	backend.Query(s, plan.ForDatabase(d.Statement.SQL, rows[0][1]), backend.Discard)
	return s.Settle()
}
