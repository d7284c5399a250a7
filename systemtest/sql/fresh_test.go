package sql

import (
	"fmt"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// freshSchema has sharded tables with keyspaces, and the ways in which a statement changes rows that it does not name.
const freshSchema = `
create table lines (tenant text, id bigint, order_id bigint, item text, primary key (tenant, id),
	foreign key (tenant, order_id) references orders on delete cascade);
create function copy_item() returns trigger language plpgsql as $$ begin
	update lines set item = new.item where tenant = new.tenant and order_id = new.id; return null; end $$;
create trigger copy_item after update on orders for each row execute function copy_item();
create function rename_note(bigint, text) returns bigint language sql as
	'update notes set body = $2 where id = $1 returning id';
create view touched as select rename_note(1, 'by a view')`

const freshKeyspace = `{ name: line, pattern: "line:{tenant}:{id:int}", shard_by: tenant, table: lines, value: item,
    ttl: 10m }`

// Guards P3 for SQL. Nothing but the endpoint invalidates, and each GET follows the answer at once.
func TestAGetThroughAnotherSidecarIsFresh(t *testing.T) {
	t.Parallel()
	c := start(t, plan{
		sidecars: 2, shards: 2, config: "invalidation: off", schema: freshSchema,
		sharded: map[string]string{"lines": "tenant"}, keyspaces: []string{freshKeyspace},
	})
	for shard := range c.shards {
		connect(t, c.direct(shard, "ringside")).await("t", `select count(distinct tgrelid) >= 3 from pg_trigger
where tgname like 'ringside_report_%'`)
	}
	a, reader, id := connect(t, c.endpoint()), c.Sidecars[1], c.keysOn(1, 1, 1)[0]
	user := fmt.Sprint("user:", id)
	a.exec("insert into users values ($1, 'first')", id)
	a.exec("insert into orders values ('t', 1, 'first'); insert into lines values ('t', 1, 1, 'first')")
	a.exec("insert into notes values (1, 'first')")

	for _, step := range []struct{ what, sql, key, want string }{
		{"UPDATE", fmt.Sprint("update users set name = 'updated' where id = ", id), user, "updated"},
		{"a transaction", fmt.Sprintf("begin; update users set name = 'committed' where id = %d; commit", id),
			user, "committed"},
		{"a trigger", "update orders set item = 'copied' where tenant = 't' and id = 1", "line:t:1", "copied"},
		{"a cascade", "delete from orders where tenant = 't' and id = 1", "line:t:1", rig.NilReply},
		{"MERGE", fmt.Sprintf("/* ringside: key=%d */ merge into users using (select 1) s on id = %[1]d "+
			"when matched then update set name = 'merged'", id), user, "merged"},
		{"DELETE", fmt.Sprint("delete from users where id = ", id), user, rig.NilReply},
		{"COPY", fmt.Sprintf("/* ringside: key=%d */ copy users (id, name) from stdin", id), user, "copied"},
		{"a home table's UPDATE", "update notes set body = 'updated'", "note:1", "updated"},
		{"a function", "select rename_note(1, 'by a function')", "note:1", "by a function"},
		{"a view", "select * from touched", "note:1", "by a view"},
		{"a large statement", "insert into notes select n, 'large' from generate_series(3000, 1, -1) n " +
			"on conflict (id) do update set body = excluded.body", "note:1", "large"},
		{"ALTER TABLE", "alter table users alter name type text using upper(name)", user, "COPIED"},
		{"TRUNCATE", "truncate users", user, rig.NilReply},
	} {
		rig.Eventually(t, func() error { return freshIsCached(reader, step.key) })
		if reader.Try("GET", step.key) == step.want {
			t.Fatalf("%s: %s is %s beforehand", step.what, step.key, step.want)
		}
		if step.what == "COPY" {
			_, err := a.PgConn().CopyFrom(t.Context(), strings.NewReader(fmt.Sprintf("%d\tcopied\n", id)), step.sql)
			rig.Must(t, err)
		} else {
			a.exec(step.sql)
		}
		if got := reader.Try("GET", step.key); got != step.want {
			t.Errorf("after %s: GET %s = %s, want %s", step.what, step.key, got, step.want)
		}
	}
}

// freshIsCached reads a key, and returns an error unless the cache has answered.
func freshIsCached(s *rig.Sidecar, key string) error {
	before := s.Metric("ringside_row_hits_total")
	if s.Try("GET", key); s.Metric("ringside_row_hits_total") == before {
		return fmt.Errorf("%s is not cached", key)
	}
	return nil
}
