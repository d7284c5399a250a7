package fetch

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"ringside/internal/pgcatalog"

	"github.com/jackc/pgx/v5"
)

// eachSQL runs the queries of the setting ringside.queries, and leaves their values in ringside.answers. Each runs in
// a subtransaction that is rolled back, which gives up its locks: one UNION would hold those of all tables and their
// indexes at once, and could fill the server's lock table.
//
// If ringside.patience is set, a statement timeout ends the list early. The query that was cut short then gets a null
// if it has run for that long, and else nothing, so that the caller repeats it.
const eachSQL = `do $each$
declare
	query text;
	value text;
	all_values text[] := '{}';
	begun timestamptz := pg_catalog.clock_timestamp();
	patience interval := nullif(pg_catalog.current_setting('ringside.patience'), '');
begin
	begin
		foreach query in array pg_catalog.current_setting('ringside.queries')::text[] loop
			begun := pg_catalog.clock_timestamp();
			begin
				execute query into value;
				raise sqlstate 'RS0FF';
			exception when sqlstate 'RS0FF' then
				all_values := pg_catalog.array_append(all_values, value);
			end;
		end loop;
	exception when query_canceled then
		if patience is null then
			raise;
		elsif pg_catalog.clock_timestamp() - begun > patience then
			all_values := pg_catalog.array_append(all_values, null);
		end if;
	end;
	perform pg_catalog.set_config('ringside.answers', pg_catalog.to_json(all_values)::text, true);
end $each$`

// Each returns the text of the first value of each query; it is empty for a null, and if there is no row. It takes one
// round trip however many there are, and the session's statement_timeout bounds them together. The session is as for
// Definitions.
func Each(ctx context.Context, conn *pgx.Conn, queries []string) ([]string, error) {
	if len(queries) == 0 {
		return nil, nil
	}
	return each(ctx, conn, queries, `set local ringside.patience = ''`)
}

// Shared is an SQL expression for a text that the queries of a Search share.
const Shared = `pg_catalog.current_setting('ringside.shared')`

// Search is Each for queries that look for a row, which is usually found at once, while showing that there is none may
// take a scan of the table. Each query gets between a half and all of the time that limit returns when it is called
// with the number of those that are left, and counts as empty if that is not enough. Only such a query adds a round
// trip. The search ends when limit returns less than shortestLimit.
func Search(
	ctx context.Context, conn *pgx.Conn, queries []string, shared string, limit func(left int) time.Duration,
) ([]string, error) {
	var values []string
	for len(values) < len(queries) {
		left := queries[len(values):]
		timeout := limit(len(left))
		if timeout < shortestLimit {
			return append(values, make([]string, len(left))...), nil
		}
		more, err := each(ctx, conn, left, fmt.Sprintf(`set local ringside.shared = E'%s';
set local ringside.patience = '%d ms'; set local statement_timeout = %d`,
			textQuoter.Replace(shared), timeout.Milliseconds()/2, timeout.Milliseconds()))
		timedOut := pgcatalog.SQLState(err) == "57014" && ctx.Err() == nil // just outside the loop of eachSQL
		if err != nil && !timedOut {
			return nil, err
		}
		if len(more) == 0 {
			more = []string{""}
		}
		values = append(values, more...)
	}
	return values[:len(queries)], nil
}

const shortestLimit = 10 * time.Millisecond

func each(ctx context.Context, conn *pgx.Conn, queries []string, limits string) (values []string, err error) {
	answer, err := undone(ctx, conn, `set local ringside.queries = `+textArray(queries), limits, eachSQL,
		`select pg_catalog.current_setting('ringside.answers')`)
	if err == nil {
		err = json.Unmarshal(answer[0], &values)
	}
	return values, err
}

// sampleSize is how many values a Sample has at most.
const sampleSize = 1000

// Sample is a look at the rows of a table.
type Sample struct {
	HasRows bool
	Values  []string // the texts of some values of a column
}

// Samples looks at each table that is not nil, and samples the column at the same index if the table has that.
func Samples(ctx context.Context, conn *pgx.Conn, tables []*pgcatalog.Table, columns []string) ([]Sample, error) {
	queries := make([]string, len(tables))
	for i, t := range tables {
		if queries[i] = `select '{}'`; t == nil {
			continue
		}
		values := "null"
		if c := t.Column(columns[i]); c != nil {
			values = fmt.Sprintf(`array(select %s::text from %s where %[1]s is not null limit %[3]d)`,
				c.Quoted, t.Quoted, sampleSize)
		}
		queries[i] = fmt.Sprintf(`select pg_catalog.json_build_object('hasRows', exists (select from %s), 'values', %s)`,
			t.Quoted, values)
	}
	answers, err := Each(ctx, conn, queries)
	samples := make([]Sample, len(tables))
	for i, answer := range answers {
		if err == nil {
			err = json.Unmarshal([]byte(answer), &samples[i])
		}
	}
	return samples, err
}
