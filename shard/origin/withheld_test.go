package origin

import (
	"testing"

	"ringside/internal/pgpool"
	"ringside/internal/rig"
)

// A draw and a wait for durability must flush the WAL, whichever functions the server lacks.
func TestCommitsReachTheDiskWithoutWALFunctions(t *testing.T) {
	f := newFixture(t, Config{}, `create sequence ids`)
	var sequence uint32
	rig.Must(t, f.sql.QueryRow(t.Context(), `select 'ids'::regclass::oid, nextval('ids')`).Scan(&sequence, nil))
	for _, function := range []string{"pg_current_wal_insert_lsn", "pg_logical_emit_message"} {
		f.exec(`update pg_proc set proname = 'gone_' || proname where proname = $1`, function)
		for name, commit := range map[string]func() error{
			"AwaitDurable": func() error { return pgpool.AwaitDurable(t.Context(), rig.Connect(t, f.sql.Config().ConnString())) },
			"NextValues": func() error {
				_, err := f.NextValues(t.Context(), "s1", sequence, 1, 0)
				return err
			},
		} {
			before := f.text(`select gone_pg_current_wal_insert_lsn()::text`)
			if err := commit(); err != nil {
				t.Errorf("%s without %s: %v", name, function, err)
			} else if f.text(`select (pg_current_wal_flush_lsn() > $1::text::pg_lsn)::text`, before) != "true" {
				t.Errorf("%s without %s has flushed nothing", name, function)
			}
		}
	}
	if got := f.text(`select count(*)::text from pg_largeobject_metadata`); got != "1" {
		t.Errorf("there are %s large objects, want only that of the schema", got)
	}
}
