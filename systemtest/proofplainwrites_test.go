package systemtest

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"

	"ringside/internal/rig"
)

// sqlCommits counts the writing commits of the SQL port, and the plain ones among them. See addUp for what it misses.
type sqlCommits struct{ plain, writing atomic.Int64 }

func (c *sqlCommits) follow(p *proof) {
	p.addUp(map[string]*atomic.Int64{
		"ringside_sql_plain_commits_total": &c.plain, "ringside_sql_writing_commits_total": &c.writing,
	})
}

func (c *sqlCommits) String() string {
	return fmt.Sprintf("%d of %d writing commits by SQL were plain", c.plain.Load(), c.writing.Load())
}

// overlookProofTriggers has the sidecars and a shard take a write for plain although it fires proofTriggers. That is
// sound, since those change no key, and no other row of a sharded or cached table.
func overlookProofTriggers(t *testing.T, shard *pgx.Conn) {
	t.Helper()
	const (
		read   = `select pg_get_functiondef('ringside.fires_foreign_triggers'::regproc)`
		filter = `where t.tgrelid = tbl`
		adopt  = `; alter function public.proof_stamp set schema ringside;
alter function public.proof_note set schema ringside`
	)
	var definition string
	rig.Must(t, shard.QueryRow(t.Context(), read).Scan(&definition))
	if strings.Count(definition, filter) != 1 {
		t.Fatalf("want %q once in %s", filter, definition)
	}
	definition = strings.Replace(definition, filter, filter+` and p.proname !~ '^proof_'`, 1)
	_, err := shard.Exec(t.Context(), definition+adopt)
	rig.Must(t, err)
}
