package fetch_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"ringside/internal/pgcatalog/fetch"
	"ringside/internal/rig"
)

func TestMain(m *testing.M) { rig.Main(m) }

func TestEachGivesUpItsLocksAndLeavesTheTransactionAsItWas(t *testing.T) {
	t.Parallel()
	conn := rig.Connect(t, rig.Postgres(t).Database(t))
	_, err := conn.Exec(t.Context(), `create table "a'\""{" (); commit; begin; set local standard_conforming_strings = off`)
	rig.Must(t, err)
	got, err := fetch.Each(t.Context(), conn, []string{
		`select count(*) from "a'\""{"`, `select null`, `select 1 where false`, `select $each$é"\$each$`,
		`select count(*) from pg_locks where pid = pg_backend_pid() and relation >= 16384`,
	})
	if want := []string{"0", "", "", `é"\`, "0"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q (%v), want %q", got, err, want)
	}
	if _, err := fetch.Each(t.Context(), conn, []string{`select 1 / 0`}); err == nil || !strings.Contains(err.Error(), "22012") {
		t.Errorf("a query that fails: %v", err)
	}
	if status := conn.PgConn().TxStatus(); status != 'T' {
		t.Errorf("the transaction's status is %c", status)
	}
}

func TestASlowQueryOfASearchHoldsUpNoOther(t *testing.T) {
	t.Parallel()
	conn := rig.Connect(t, rig.Postgres(t).Database(t))
	queries := []string{`select 'slow' from pg_sleep(600)`, `select ` + fetch.Shared, `select 'last'`}
	limits := map[int]time.Duration{3: 50 * time.Millisecond, 2: rig.Limit}
	got, err := fetch.Search(t.Context(), conn, queries, "it's", func(left int) time.Duration { return limits[left] })
	if want := []string{"", "it's", "last"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q (%v), want %q", got, err, want)
	}
	delete(limits, 2)
	got, err = fetch.Search(t.Context(), conn, queries, "", func(left int) time.Duration { return limits[left] })
	if want := []string{"", "", ""}; err != nil || !slices.Equal(got, want) {
		t.Errorf("without time left: got %q (%v), want %q", got, err, want)
	}
}
