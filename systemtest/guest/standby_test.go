package guest

import (
	"testing"

	"ringside/internal/rig"
)

// The sidecar's role cannot see the waits of other roles' commits, and an idle application has none.
func TestStatusFailsWhileASynchronousStandbyIsMissing(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := start(t, plan{schema: usersAndItems, keyspaces: []string{userNames}, ownServer: true})
	c.awaitFollowing()
	admin := rig.Connect(t, c.server.AdminDSN())
	for _, names := range []string{"*", ""} {
		missing := names != ""
		for _, sql := range []string{"alter system set synchronous_standby_names = '" + names + "'", "select pg_reload_conf()"} {
			_, err := admin.Exec(t.Context(), sql)
			rig.Must(t, err)
		}
		rig.Await(t, "the status follows the setting "+names, func() bool {
			status := c.first().Run("status")
			return (status.Code == 1) == missing && rig.ContainsAll(status.Stdout, "wait for a standby") == missing
		})
	}
}
