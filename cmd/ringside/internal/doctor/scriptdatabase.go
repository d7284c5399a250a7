package doctor

import (
	"fmt"
	"strings"

	"ringside/internal/display"
)

func (s *script) database() {
	database, role := quote(s.at.database), quote(s.at.role)
	grant := fmt.Sprintf("grant connect, create on database %s to %s;", database, role)
	granted := databaseWhere(s.at.database, roleWhere(s.at.role,
		"has_database_privilege(r.oid, d.oid, 'connect')", "has_database_privilege(r.oid, d.oid, 'create')"))
	s.section("The database, which must store and sort text as the home shard does.")
	s.when("not "+granted, func() {
		s.asOwner(func() {
			s.ensure(databaseWhere(s.at.database),
				fmt.Sprintf("create database %s owner %s template template0 %s;", database, quote(s.Owner), s.Locale))
			s.try(grant)
		})
		s.when("not "+granted, func() { s.leave(grant) }) // a GRANT without the right may only warn
	})
	s.databaseSettings()
	if len(s.Extensions) == 0 && len(s.cures) == 0 {
		return
	}
	s.section("What the database must hold.")
	s.remark = "in the database " + display.Printable(s.at.database)
	s.either(databaseWhere(s.at.database, "has_database_privilege(d.oid, 'connect')"), s.contents, func() {
		s.line(`\set unseen on`)
	})
	s.remark = ""
}

// asOwner makes an administrator who is no superuser a member of the database's owner for the lines of body, as
// CREATE DATABASE and GRANT demand. It leaves a membership that was there before as it is.
func (s *script) asOwner(body func()) {
	s.line(`select %s as joins \gset`, roleWhere(s.Owner, "not pg_has_role(r.oid, 'usage')", "not "+grantedToUser))
	s.branch("joins", func() {
		s.try("grant " + quote(s.Owner) + " to current_user;")
		s.line(`select not :ERROR as joins \gset`)
	}, nil)
	body()
	s.branch("joins", func() { s.line("revoke %s from current_user;", quote(s.Owner)) }, nil)
}

// contents connects to the database, and adds its extensions and the cures.
func (s *script) contents() {
	conninfo := "dbname='" + strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(s.at.database) + "'"
	s.line(`select %s as database \gset`, literal(conninfo))
	s.line(`\connect -reuse-previous=on :database`)
	s.line(`\encoding UTF8`)
	s.line("set client_min_messages = warning;")
	for _, e := range s.Extensions {
		s.when("not "+hasExtension(e.Name), func() {
			s.asOwner(func() {
				s.ensure(hasSchema(e.Schema),
					fmt.Sprintf("create schema %s authorization %s;", quote(e.Schema), quote(e.SchemaOwner)))
				s.attempt(fmt.Sprintf("create extension %s schema %s cascade;", quote(e.Name), quote(e.Schema)))
			})
		})
	}
	if len(s.cures) == 0 {
		return
	}
	s.section("What doctor has found in the shard. An empty database does not need it yet.")
	s.when(hasTables, func() {
		s.asOwner(func() {
			for _, cure := range s.cures {
				s.attempt(cure)
			}
		})
	})
}
