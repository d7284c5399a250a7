package schemacopy

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// judge returns all that speaks against the copy, each cause with its cure. Pure.
func judge(from home, to target) error {
	var reasons []string
	refuse := func(format string, args ...any) { reasons = append(reasons, fmt.Sprintf(format, args...)) }
	create := fmt.Sprintf("create database %s owner %s template template0 %s", to.Database, to.Owner, from.Locale)
	switch objects := strings.Join(to.Objects, ", "); {
	case objects != "" && to.Mark != "":
		refuse("the new database has an earlier copy of the schema, which has changed since: drop it, and run %s",
			create)
	case objects != "":
		refuse("the new database is not empty (%s): name an empty one, or leave --copy-schema out if it has the schema",
			objects)
	case to.Locale != from.Locale:
		refuse("the new database has %s, so it would store or sort text unlike shard %s: drop it, and run %s",
			to.Locale, from.Shard, create)
	}
	if roles := missing(from.Roles, to.Roles); roles != "" {
		refuse("the new server lacks roles that the schema names (%s): create them as they are on shard %s, "+
			"as the output of `ringside doctor -c FILE --script --for SHARD` does", roles, from.Shard)
	}
	if extensions := missing(from.Extensions, to.Extensions); extensions != "" {
		refuse("the new server lacks extensions (%s): install their packages there", extensions)
	}
	if !slices.Contains(to.SidecarRights, from.Installer) {
		refuse("ringside's own tables would belong to role %s, as on shard %s, and the sidecars would log in as %s: "+
			"name %[1]s in the DSN or, unless that is a superuser, run grant %[1]s to %[3]s on the new server",
			from.Installer, from.Shard, to.SidecarRole)
	}
	if len(reasons) == 0 {
		return nil
	}
	return errors.New("nothing was changed: " + strings.Join(reasons, "; "))
}

// missing lists the names that are needed and not there.
func missing(needed, there []string) string {
	absent := slices.DeleteFunc(slices.Clone(needed), func(name string) bool { return slices.Contains(there, name) })
	return strings.Join(absent, ", ")
}
