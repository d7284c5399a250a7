package doctor

import (
	"fmt"
	"strings"

	"ringside/internal/check"
)

// judgeRoles reports how the roles of a shard differ from those of the home shard.
func (f *facts) judgeRoles(all *findings, db, home *database) {
	if db == home || home.name != f.topology.Home() {
		return
	}
	var users []string
	if f.cfg.Postgres != nil {
		users = userNames(f.cfg.Postgres)
	}
	intent := f.intent()
	what := "roles differ from those on " + home.name + ", so their rights depend on the shard"
	for _, x := range check.RoleDifferences(home.roles, db.roles, users) {
		level := Warning
		if x.Level == check.Wrong && (intent.Sharded || intent.Reference) {
			level = Fault
		}
		found := all.add(level, string(x.Kind), db.name, what, x.String())
		if x.SQL != "" {
			found.sql(superuser, strings.ReplaceAll(x.SQL, ";\n", "; "))
		}
	}
}

// judgeSpareGrants notes the roles to which an earlier release has granted USAGE on the schema ringside, although the
// users of the SQL port only administer them. The sidecars leave these grants, since an operator may have made them.
func (db *database) judgeSpareGrants(all *findings) {
	for _, role := range db.spareGrants {
		all.add(Note, "spare_grants", db.name,
			"roles that no client can assume may use the schema ringside, which keeps them from being dropped", role).
			sql(superuser, fmt.Sprintf("revoke usage on schema ringside from %s;", role)).
			remark("once no sidecar of an earlier release runs")
	}
}
