package ddl

import (
	"strings"

	"ringside/internal/sql/sqlerr"
)

// dependentObjectsExist is the SQLSTATE of a DROP that other objects or grants prevent.
const dependentObjectsExist = "2BP01"

// ExplainOwnGrant adds a hint to the error of a DROP ROLE that has failed because of the sidecars' grant on the schema
// ringside. A role has that grant for as long as a client may assume it. Any other error is returned unchanged.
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
