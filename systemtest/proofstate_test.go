package systemtest

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"

	"github.com/jackc/pgx/v5/pgconn"
)

// shardStateSQL shows what could keep a shard from changing its view, or a sidecar from getting a session.
const shardStateSQL = `select shard, epoch, phase, previous, cutover, now() - changed_at as age from ringside.view;
select gid, now() - prepared as age from pg_prepared_xacts;
select pid, application_name, state, wait_event, now() - xact_start as in_transaction, now() - state_change as in_state,
	pg_blocking_pids(pid) as blocked_by,
	(select string_agg(format('%s/%s %s', to_hex(classid::int), objid, mode), ', ') from pg_locks l
		where l.pid = a.pid and locktype = 'advisory' and granted) as locks,
	left(translate(query, e'\n\t', '  '), 100) as query
from pg_stat_activity a where datname = current_database() order by xact_start, state_change`

// keepState keeps the state of a failed run. A stall may end with the clients, so they should still be running.
func (p *proof) keepState() {
	if !p.t.Failed() {
		return
	}
	kept := p.c.Dir + ".state"
	if err := os.WriteFile(kept, p.state(), 0o600); err != nil {
		p.t.Log(err)
	}
	p.t.Logf("the shards' sessions and the sidecars' goroutines are in %s", kept)
}

func (p *proof) state() []byte {
	var out bytes.Buffer
	for _, s := range p.c.Shards {
		fmt.Fprintf(&out, "\n== shard %s\n", s.Name)
		if err := writeShardState(&out, s.DSN()); err != nil {
			fmt.Fprintln(&out, err)
		}
	}
	for _, s := range p.c.Sidecars {
		for _, path := range []string{"/pools", "/changes", "/debug/pprof/goroutine?debug=1"} {
			page, err := s.TryPage(path)
			fmt.Fprintf(&out, "\n== sidecar %s, %s\n%s", s.Name, path, page)
			if err != nil {
				fmt.Fprintln(&out, err)
			}
		}
	}
	return out.Bytes()
}

func writeShardState(out io.Writer, dsn string) error {
	ctx, cancel := context.WithTimeout(context.Background(), askLimit)
	defer cancel()
	conn, err := pgconn.Connect(ctx, dsn)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(ctx) }() // it has only read
	results, err := conn.Exec(ctx, shardStateSQL).ReadAll()
	for _, result := range results {
		for _, row := range result.Rows {
			for i, value := range row {
				fmt.Fprintf(out, "%s=%q ", result.FieldDescriptions[i].Name, value)
			}
			fmt.Fprintln(out)
		}
	}
	return err
}
