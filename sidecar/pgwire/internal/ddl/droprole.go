package ddl

import (
	"strings"

	"ringside/internal/sql/sqlerr"
)

const dependentObjectsExist = "2BP01"

// ExplainOwnGrant adds the cure to the error of a DROP ROLE that has failed for the sidecars' grant on the schema
// ringside, which a role has for as long as a client may assume it. It returns any other error as it is.
func (d *Definition) ExplainOwnGrant(err error) error {
	if !d.Statement.Plan.Alteration.ServerWide || sqlerr.StateOf(err) != dependentObjectsExist {
		return err
	}
	report := *sqlerr.ForClient(err)
	if !strings.Contains(report.Detail, "schema ringside") {
		return err
	}
	report.Hint = "Revoke the role from its members first. ringside then revokes its own grant within seconds; " +
		"`ringside doctor` names a grant of an earlier release."
	return &report
}
