package sql

import (
	"testing"

	"github.com/jackc/pgx/v5"
)

// Guards P13: once the SQL port has answered a statement that bars a role, no sidecar lets that role log in.
func TestARoleThatIsBarredThroughThePortCannotLogIn(t *testing.T) {
	t.Parallel()
	c := start(t, plan{sidecars: 2, defaultLimits: true, config: "verify_rate: 0"})
	c.admin(0, "alter role app createrole; revoke other from app; grant other to app with admin option")
	admin, other := connect(t, c.endpoint()), dsn(c.Sidecars[1].Postgres, "other", "app")
	for _, r := range []struct{ bar, code, admit string }{
		{"alter role other nologin", "28000", "alter role other login"},
		{"revoke connect on database app from public", "42501", "grant connect on database app to public"},
	} {
		connect(t, other).exec("select 1") // the sidecar has a session of the role, and trusts its login
		admin.exec(r.bar)
		for _, where := range []string{c.direct(0, "other"), other} {
			conn, err := pgx.Connect(t.Context(), where)
			if err == nil {
				_ = conn.Close(t.Context()) // the test fails anyway
			}
			if sqlState(err) != r.code {
				t.Errorf("after %q, a login at %s gives %v, want %s", r.bar, where, err, r.code)
			}
		}
		admin.exec(r.admit)
	}
}
