package bind

import (
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/rig"
)

// callableFunctions lists the built-in functions that are meant to be called, each with its highest volatility.
const callableFunctions = `
	select proname, max(provolatile::text)
	from pg_proc p
	where pronamespace in ('pg_catalog'::regnamespace, 'information_schema'::regnamespace)
		and not (proargtypes::oid[] || prorettype) && '{internal, cstring, trigger, event_trigger, language_handler,
			fdw_handler, index_am_handler, table_am_handler, tsm_handler}'::regtype[]::oid[]
		and coalesce(obj_description(oid, 'pg_proc'), '') !~ ('^(implementation of|I/O|less-equal-greater|hash$|deprecated' ||
			'|aggregate (transition|final|combine|inverse)|window RANGE|larger of|smaller of)')
		and not exists (select from pg_amproc where amproc = p.oid)
	group by 1`

// These are volatile only because their results vary.
const harmlessVolatile = `array_sample array_shuffle clock_timestamp current_query gen_random_uuid pg_blocking_pids
	pg_collation_actual_version pg_current_wal_flush_lsn pg_current_wal_insert_lsn pg_current_wal_lsn
	pg_database_collation_actual_version pg_export_snapshot pg_is_in_recovery
	pg_jit_available pg_last_wal_receive_lsn pg_last_wal_replay_lsn pg_last_xact_replay_timestamp pg_partition_ancestors
	pg_partition_tree pg_sleep pg_sleep_for pg_sleep_until pg_tablespace_size
	pg_xact_commit_timestamp pg_xact_status random random_normal timeofday txid_status uuidv4 uuidv7`

func TestHarmlessFunctionsMatchTheServer(t *testing.T) {
	conn, err := pgconn.Connect(t.Context(), rig.Postgres(t).Database(t))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Conn().Close() })
	results, err := conn.Exec(t.Context(), callableFunctions).ReadAll()
	if err != nil || len(results[0].Rows) < 800 {
		t.Fatalf("the server lists too few functions: %v", err)
	}
	exceptions := strings.Fields(harmlessVolatile)
	for _, row := range results[0].Rows {
		name, volatile := string(row[0]), string(row[1]) == "v"
		switch b := BuiltinOf(Name{Name: name}); {
		case !volatile && b == unlisted:
			t.Errorf("%s changes nothing, and is missing in harmless.txt", name)
		case volatile && harmlessNames()[name] != slices.Contains(exceptions, name):
			t.Errorf("%s is volatile: it must be in both harmless.txt and harmlessVolatile, or in neither", name)
		case strings.Contains(name, "advisory") && b.Home == "":
			t.Errorf("%s does not go to the home shard", name)
		}
	}
}
