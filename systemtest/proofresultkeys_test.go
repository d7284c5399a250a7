package systemtest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/enrolment"
	"ringside/internal/rig"
	"ringside/internal/tabletoken"
	"ringside/systemtest/internal/keying"
)

// Keyed columns in the proof of cached results.
//
// Two tables have jobs for each user. A write assigns one, which changes its queue and its owner, so that one result
// depends on the row's old value and another on its new one. Job 0 has its owner from the start, and has points, whose
// writes change no keyed value.

const (
	shardedJobs = "jobs"
	homeJobs    = "home_jobs"

	jobsPerUser = 3000
	// mostAssigned leaves more jobs in a queue than the 2,000 rows whose values a transaction reports.
	mostAssigned = 900

	keysChosen    = "columns are chosen anew"
	ownTokenOff   = "a table's own token is turned off and on"
	writtenInBulk = "rows are written in bulk"
)

var jobTables = []string{shardedJobs, homeJobs}

// resultKeys has the columns that confine the queries, by table.
var resultKeys = map[string][]string{
	"users": {"id"}, "orders": {"tenant"}, "tags": {"user_id"},
	shardedJobs: {"owner", "queue", "user_id"}, homeJobs: {"owner", "queue"},
}

func (l *resultLoad) createJobs() {
	t, first := l.p.t, l.p.c.First()
	t.Helper()
	var create, fill []string
	for _, table := range jobTables {
		create = append(create,
			"create table "+table+" (user_id bigint, n int, queue text, owner int, points int, primary key (n, user_id))",
			"create index on "+table+" (owner)", "create index on "+table+" (queue)")
		for _, id := range l.ids {
			jobs := []string{fmt.Sprintf("(%s, 0, 'none', %[1]s, 0)", id)}
			for n := range jobsPerUser {
				jobs = append(jobs, fmt.Sprintf("(%s, %d, '%[1]s', null, 0)", id, 1+n))
			}
			fill = append(fill, "insert into "+table+" values "+strings.Join(jobs, ", "))
		}
	}
	_, err := onSidecar(t.Context(), first, create...)
	rig.Must(t, err)
	first.MustRun("table", "shard", shardedJobs, "--by", "user_id", "--wait")
	_, err = onSidecar(t.Context(), first, fill...)
	rig.Must(t, err)
}

// describeJobs makes the counters and the queries of one table of jobs, and returns each user's points.
func (l *resultLoad) describeJobs(table string) (points []*counter) {
	var assigned []*counter
	for _, id := range l.ids {
		update, ofUser := "update "+table+" set ", " where user_id = "+id
		assigned = append(assigned, &counter{limit: mostAssigned, statements: []string{
			update + "queue = 'none', owner = " + id + ofUser + " and n = " + writeNumber,
			"select count(*) - 1 from " + table + ofUser + " and owner = " + id,
		}})
		c := &counter{statements: []string{update + "points = points + 1" + ofUser + " and n = 0 returning points"}}
		points = append(points, c)
		l.bulkWrites = append(l.bulkWrites, bulkWrite{update + "points = 0" + ofUser + " and owner is null", c})
	}
	l.counters = slices.Concat(l.counters, assigned, points)

	totals := "select count(*) filter (where n > 0), sum(points) from " + table
	l.addConfined(totals+" where owner = $1", func(i int) sums { return sums{{assigned[i]}, {points[i]}} })
	l.addConfined(totals+" where owner in (-1, $1, "+l.ids[0]+")", func(i int) sums {
		listed := func(all []*counter) []*counter { return slices.Compact([]*counter{all[i], all[0]}) }
		return sums{listed(assigned), listed(points)}
	})
	l.addConfined(fmt.Sprintf("select %d - count(*) from %s where queue = $1", jobsPerUser, table),
		func(i int) sums { return sums{{assigned[i]}} }).quoted = true
	l.add(totals+" where owner > 0 and owner <> $1",
		func(i int) sums { return sums{allBut(assigned, i), allBut(points, i)} })
	if l.standbys {
		l.addSearches(table, func(i int) sums { return sums{{assigned[i]}, {points[i]}} })
	}
	return points
}

// A bulkWrite raises a counter after a statement that changes so many other rows that no more values are reported.
type bulkWrite struct {
	first   string
	counter *counter
}

func (l *resultLoad) writeInBulk(s *schedule, rnd *rand.Rand) (string, error) {
	w := l.bulkWrites[rnd.IntN(len(l.bulkWrites))]
	err := l.writeBySQL(s.any(rnd), []string{w.first}, w.counter)
	l.p.countSQLError(err)
	return writtenInBulk + ": " + w.first, err
}

// fullKeyings keys each table by all of its resultKeys.
func fullKeyings() map[string]enrolment.Keying {
	keyings := map[string]enrolment.Keying{}
	for table, columns := range resultKeys {
		keyings["public."+table] = enrolment.Keying{Columns: enrolment.ColumnsOf(columns...)}
	}
	return keyings
}

// rekey takes some or all of a table's keyed columns away for a while, and the next time a table's own token.
func (l *resultLoad) rekey(s *schedule, rnd *rand.Rand) (string, error) {
	table := "public." + resultTables[rnd.IntN(len(resultTables))]
	kind, reduced := keysChosen, fullKeyings()[table]
	columns := reduced.Columns.Names()
	rnd.Shuffle(len(columns), func(i, j int) { columns[i], columns[j] = columns[j], columns[i] })
	fewer, lasts := columns[:rnd.IntN(len(columns))], between(rnd, second, 3*second)
	if s.succeeded(ownTokenOff) < s.succeeded(keysChosen) {
		kind, reduced.Only = ownTokenOff, true
	} else {
		reduced.Columns = enrolment.ColumnsOf(fewer...)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 3*proofPatience)
	defer cancel()
	_, err := keying.TrySet(ctx, l.homeDSN(), map[string]enrolment.Keying{table: reduced})
	if err == nil {
		err = l.awaitTrigger(ctx, s, table, reduced)
	}
	s.pause(lasts)
	return fmt.Sprintf("%s: %s %+v", kind, table, reduced), errors.Join(err, l.keyAll())
}

func (l *resultLoad) homeDSN() string { return l.p.c.Shards[0].DSN() }

// keyAll commits fullKeyings, unless the tables are near, which rules keyed columns out.
func (l *resultLoad) keyAll() error {
	if l.near {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), 3*proofPatience)
	defer cancel()
	_, err := keying.TrySet(ctx, l.homeDSN(), fullKeyings())
	return err
}

// awaitTrigger waits until the home shard's writers end only the tokens of a keying.
func (l *resultLoad) awaitTrigger(ctx context.Context, s *schedule, table string, k enrolment.Keying) error {
	const arguments = `select coalesce(rtrim(min(replace(encode(tgargs, 'escape'), '\000', ' '))), '')
from pg_trigger where tgrelid = $1::text::regclass and tgname like '` + tabletoken.ValuesTriggerPattern + `'`
	conn, err := pgx.Connect(ctx, l.homeDSN())
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	wanted := tabletoken.Of(table).TriggerArguments(k.Sorted())
	for s.pause(second / 4) {
		var found string
		if err := conn.QueryRow(ctx, arguments, table).Scan(&found); err != nil || found == wanted {
			return err
		}
	}
	return errors.New("the run has ended")
}

// narrowedQueries asks a sidecar which of the queries it now caches by a keyed column.
func (l *resultLoad) narrowedQueries(ctx context.Context, conn *pgconn.PgConn) (map[*resultQuery]bool, error) {
	narrowed := map[*resultQuery]bool{}
	for _, q := range l.queries {
		if !q.confined {
			continue
		}
		results, err := conn.Exec(ctx, "explain (route) "+q.with(l.ids[0])).ReadAll()
		if err != nil {
			return nil, err
		}
		narrowed[q] = strings.Contains(fmt.Sprintf("%s", results[0].Rows), "its result is cached, by ")
	}
	return narrowed, nil
}
