package origin

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"ringside/internal/local/realpgbouncer"
	"ringside/shard/keyspace"
)

// Guards P3, behind a transaction pooler: Cascade names the changed keys, or else their keyspace.
func TestCascadeReportsWhatAWriteHasChanged(t *testing.T) {
	t.Parallel()
	var all []*keyspace.Keyspace
	for _, table := range []string{"users", "tokens"} {
		ks, err := keyspace.Compile(keyspace.Spec{Name: table, Pattern: table + ":{id:int}", Table: table, TTL: time.Hour})
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, ks)
	}
	set, err := keyspace.NewSet(all)
	if err != nil {
		t.Fatal(err)
	}
	users, tokens := all[0], all[1]
	f := pooledFixture(t, realpgbouncer.Options{Mode: realpgbouncer.Transaction}, Config{Keyspaces: set}, `
create table users (id int primary key, name text);
create table tokens (id int primary key) partition by range (id);
create table tokens0 partition of tokens default;
insert into users select generate_series(1, 9); insert into tokens select generate_series(1, 4)`)

	write := func(op keyspace.Op) string {
		t.Helper()
		pass, err := f.Admit(t.Context(), "s1")
		if err != nil {
			t.Fatal(err)
		}
		defer pass.Leave()
		tx, err := pass.Begin(t.Context(), at, op)
		if err != nil {
			t.Fatal(err)
		}
		report, err := tx.Cascade()
		if err == nil {
			_, err = tx.Commit()
		}
		switch {
		case errors.Is(err, ErrCascadeUnknown):
			return "repeat"
		case err != nil:
			t.Fatal(err)
		case report == nil:
			return "short path"
		}
		_, allUsers := report.Keys(users, ReporterOf(users))
		keys, allTokens := report.Keys(tokens, ReporterOf(tokens))
		return fmt.Sprintf("%s, all users: %t, all tokens: %t", keys, allUsers, allTokens)
	}
	remove := func(id int) keyspace.Op {
		return keyspace.Op{Kind: keyspace.Delete, Key: key(t, users, fmt.Sprint("users:", id))}
	}
	id := ReporterOf(tokens).ID
	const flush = "[], all users: false, all tokens: true"
	for i, step := range []struct {
		sql  string
		op   keyspace.Op
		want string
	}{
		{"", remove(9), "short path"},
		{"alter table tokens add foreign key (id) references users on delete cascade", remove(1), "repeat"},
		{"", remove(1), flush},
		{"", remove(8), "[], all users: false, all tokens: false"},
		{"", upsert(t, key(t, users, "users:2"), `{"name":"a"}`), "short path"},
		// The trigger of schema 14 does not fire for a write, until report_table has replaced it.
		{fmt.Sprintf(`create trigger ringside_report_%s after insert or update or delete on tokens for each row
when (current_setting('ringside.endpoint', true) is not null) execute function ringside.report('%[1]s', 'id');
alter table tokens enable always trigger ringside_report_%[1]s`, id), remove(2), flush},
		{"select ringside.report_table('tokens', '" + id + "', '{id}')", remove(3),
			"[tokens:3], all users: false, all tokens: false"},
		{"", keyspace.Op{Kind: keyspace.Delete, Key: key(t, tokens, "tokens:9")}, "short path"},
		{"alter table tokens0 disable trigger user", remove(4), flush},
	} {
		if _, err := f.sql.Exec(t.Context(), step.sql); err != nil {
			t.Fatal(err)
		}
		if got := write(step.op); got != step.want {
			t.Errorf("step %d, %s: %s, want %s", i, step.op.Key.Text, got, step.want)
		}
	}

	// Without prediction, as in format 1, only the table that a cascade has reached needs the triggers.
	needs, err := f.CascadeNeeds(t.Context(), "s1", false)
	if err != nil || len(needs) != 1 || needs[0].TableName != "public.tokens" {
		t.Errorf("needs %+v, %v; want the triggers of tokens", needs, err)
	}
}
