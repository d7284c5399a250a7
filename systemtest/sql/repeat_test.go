package sql

import (
	"testing"

	"ringside/internal/sql/sqlerr"
)

// Guards that a batch is repeated after a conflict only if the client has seen nothing of it, and a rollback has undone
// all of it. The conflict is the error by which a shard refuses a row that is being moved.
func TestWhichBatchesAreRepeated(t *testing.T) {
	c := fewSessions(t)
	owner := connect(t, c.endpoint())
	owner.exec(`create table written (n int); create sequence attempts;
create function conflict_once() returns void language plpgsql as $$ begin
	if nextval('attempts') = 1 then raise sqlstate '` + sqlerr.Frozen + `'; end if;
end $$`)
	defer owner.exec("drop table written; drop function conflict_once; drop sequence attempts")
	const write = "insert into written values (1); "
	for _, test := range []struct{ name, before, state, rowsAndAttempts string }{
		{"a write", write, "", "1|2"},
		{"rows that the client has got", "select repeat('x', 30000), generate_series(1, 3); ", "40001", "0|1"},
		{"a session lock", "select pg_advisory_lock(78); ", "40001", "0|1"},
		{"a commit", write + "commit; ", "40001", "1|1"},
	} {
		t.Run(test.name, func(t *testing.T) {
			direct := connect(t, c.direct(0, "app"))
			direct.exec("delete from written; select setval('attempts', 1, false)")
			if _, err := connect(t, c.endpoint()).try(test.before + "select conflict_once()"); sqlState(err) != test.state {
				t.Errorf("got %v, want SQLSTATE %q", err, test.state)
			}
			direct.want(test.rowsAndAttempts, "select (select count(*) from written), last_value from attempts")
		})
	}
}
