package systemtest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/local/localcluster"
	"ringside/internal/rig"
	"ringside/systemtest/history"
)

// The SQL clients of a proof. They write the rows that the Redis clients read and write, through the sidecars' SQL
// endpoint, and read each acknowledged write back by GET through another sidecar.

const (
	proofSQLWriters = 12
	// sqlFewer is how many times fewer writes a run must have by SQL than in all.
	sqlFewer = 10
)

// withEndpoint gives the sidecars a SQL endpoint. The transactions of a paused sidecar keep their row locks until the
// shard ends them.
func withEndpoint(o *localcluster.Options) {
	o.Endpoint = &localcluster.Endpoint{Keys: map[string]string{"idle_transaction": "2s"}}
}

// runSQL starts the SQL clients, once the shards report keys. Before that each write would flush the keyspace.
func (p *proof) runSQL() *sqlWriter { return p.runSQLWith(proofSQLWriters) }

func (p *proof) runSQLWith(writers int) *sqlWriter {
	p.t.Helper()
	for _, s := range p.c.Shards {
		conn := rig.Connect(p.t, s.DSN())
		rig.Await(p.t, "the table has its report triggers on "+s.Name, func() bool {
			var n int
			const triggers = `select count(*) from pg_trigger
where tgrelid = 'public.users'::regclass and tgname like 'ringside_report_%'`
			return conn.QueryRow(p.t.Context(), triggers).Scan(&n) == nil && n > 0
		})
		overlookProofTriggers(p.t, conn)
	}
	// A transaction has to stay on one shard. Where a move has parted its rows since, it is refused.
	shardOf := map[*row]string{}
	for _, r := range p.rows {
		shardOf[r] = lookup(p.t, p.c.Sidecars[0], r.key).Shard
	}
	p.sqlCommits.follow(p)
	w := &sqlWriter{p: p, shardOf: shardOf}
	for range writers {
		p.group.Go(func() { w.run(p.t.Context()) })
	}
	return w
}

// sqlWriter is what the SQL clients share. Each call of run is one client.
type sqlWriter struct {
	p       *proof
	shardOf map[*row]string
}

// sqlChange is one statement of a transaction, and what has become of it.
type sqlChange struct {
	row   *row
	text  string
	args  []any
	op    history.Op
	found bool  // it has changed the row
	sum   int64 // the row's visits then
}

// run writes through one sidecar for a while, then through another one.
func (w *sqlWriter) run(stays context.Context) {
	p := w.p
	z := p.zipf()
	for stays.Err() == nil && p.pause(writeThink) {
		at := rand.IntN(len(p.addrs))
		ctx, cancel := context.WithTimeout(context.Background(), p.patience)
		conn, err := pgx.Connect(ctx, p.c.Sidecars[at].DSN())
		cancel()
		if err != nil {
			p.count("sql " + codeClosed)
			continue
		}
		w.session(conn, z, at)
		_ = conn.PgConn().Conn().Close() // the sidecar may be paused or dead
	}
}

func (w *sqlWriter) session(conn *pgx.Conn, z *rand.Zipf, at int) {
	p := w.p
	next := (at + 1 + rand.IntN(len(p.addrs)-1)) % len(p.addrs)
	reader, err := open(p.addrs[next])
	if err != nil {
		return
	}
	defer reader.close()
	for range 20 + rand.IntN(100) {
		done := w.transaction(conn, z, int16(at+1))
		if len(done) > 0 {
			err = p.readBack(reader, done, int16(next+1))
			p.broken(err)
		}
		if err != nil || conn.IsClosed() || conn.PgConn().TxStatus() != 'I' || !p.pause(writeThink) {
			return
		}
	}
}

// transaction runs one statement in autocommit, or some between BEGIN and COMMIT, by the simple or the extended
// protocol. It returns the rows whose writes were acknowledged.
func (w *sqlWriter) transaction(conn *pgx.Conn, z *rand.Zipf, by int16) (done []*row) {
	p := w.p
	ctx, cancel := context.WithTimeout(context.Background(), p.patience)
	defer cancel()
	modes := []pgx.QueryExecMode{pgx.QueryExecModeSimpleProtocol, pgx.QueryExecModeCacheStatement}
	mode, explicit := modes[rand.IntN(2)], rand.IntN(2) == 0
	most := 1
	if explicit {
		most = mostWrites
	}
	changes := w.draw(z, most, by)

	var err error
	if explicit {
		_, err = conn.Exec(ctx, "begin")
	}
	for i := 0; err == nil && i < len(changes); i++ {
		c := &changes[i]
		err = conn.QueryRow(ctx, c.text, append([]any{mode}, c.args...)...).Scan(&c.sum)
		if c.found = err == nil; errors.Is(err, pgx.ErrNoRows) {
			err = nil
		}
	}
	outcome := sqlOutcome(err)
	switch {
	case explicit && (err != nil || rand.IntN(10) == 0):
		outcome = history.Refused
		_, _ = conn.Exec(ctx, "rollback") // if this fails, session leaves the connection
	case explicit:
		var tag pgconn.CommandTag
		if tag, err = conn.Exec(ctx, "commit"); err == nil && tag.String() != "COMMIT" {
			p.fault("COMMIT was answered with %s, though no statement had failed", tag)
		}
		outcome = sqlOutcome(err)
	}
	p.countSQLError(err)
	for i := range changes {
		if w.note(&changes[i], outcome, err) {
			done = append(done, changes[i].row)
		}
	}
	return done
}

// draw returns statements for up to most rows of one shard, in an order that cannot deadlock.
func (w *sqlWriter) draw(z *rand.Zipf, most int, by int16) []sqlChange {
	p := w.p
	of := []*row{p.row(z)}
	for range most - 1 {
		if r := p.row(z); w.shardOf[r] == w.shardOf[of[0]] && !slices.Contains(of, r) {
			of = append(of, r)
		}
	}
	slices.SortFunc(of, func(a, b *row) int { return cmp.Compare(a.id, b.id) })
	changes := make([]sqlChange, len(of))
	for i, r := range of {
		mark := fmt.Sprintf("w%d", p.writes.Add(1))
		text := "insert into users (id, name) values ($1, $2::text) on conflict (id) do update set name = excluded.name"
		args := []any{r.id, mark}
		switch rand.IntN(10) {
		case 0:
			text, args, mark = "delete from users where id = $1", args[:1], markDeleted
		case 1, 2:
			text, args, mark = "update users set visits = visits + 1 where id = $1", args[:1], ""
		case 3, 4, 5:
			text = "update users set name = $2::text where id = $1"
		}
		text += " returning visits"
		if rand.IntN(4) == 0 { // this is no plain write
			text = "with written as (" + text + ") select visits from written"
		}
		op := history.Op{Begin: p.elapsed(), Write: true, Mark: mark, By: by}
		changes[i] = sqlChange{row: r, text: text, args: args, op: op}
	}
	return changes
}

// sqlOutcome is what the answer to a statement that commits says of it.
func sqlOutcome(err error) history.Outcome {
	pg, answered := errors.AsType[*pgconn.PgError](err)
	switch {
	case err == nil:
		return history.Acknowledged
	case answered && pg.SeverityUnlocalized == "ERROR" && pg.Code != "08007":
		return history.Refused
	}
	return history.Unknown
}

// countSQLError counts an error by its SQLSTATE. Only failures of servers, waits and moves may cause one.
func (p *proof) countSQLError(err error) {
	pg, answered := errors.AsType[*pgconn.PgError](err)
	switch {
	case err == nil:
	case !answered:
		p.count("sql " + codeClosed)
	case slices.Contains([]string{"08", "40", "53", "55", "57", "58"}, pg.Code[:2]),
		pg.Code == "0A000", pg.Code == "25P03":
		p.count("sql " + pg.Code)
	default:
		p.fault("a SQL client got %v", pg)
	}
}

// note records a statement with its transaction's outcome, and reports whether it is an acknowledged write.
func (w *sqlWriter) note(c *sqlChange, outcome history.Outcome, err error) bool {
	p, o := w.p, c.op
	o.End, o.Outcome = p.elapsed(), outcome
	switch {
	case outcome == history.Acknowledged && !c.found:
		p.noteRead(c.row, history.Op{Begin: o.Begin, End: o.End, Outcome: outcome, By: o.By}, nothing)
		return false
	case outcome == history.Acknowledged && o.Mark == "":
		o.Mark = markOfSum(c.sum)
	case outcome != history.Acknowledged:
		p.mu.Lock()
		p.answers[o.Mark] = fmt.Sprint("by SQL: ", err)
		p.mu.Unlock()
	}
	if outcome == history.Acknowledged {
		p.sqlWrites.Add(1)
	}
	return p.recordWrite(c.row, o)
}
