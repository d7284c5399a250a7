package sql

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"ringside/internal/rig"
)

// sharedLimited has low limits. The tests that use it are not parallel, since they count its clients and sessions.
var sharedLimited = shared(plan{
	shards:   2,
	schema:   "create table probes (id bigint primary key, n int not null)",
	sharded:  map[string]string{"probes": "id"},
	endpoint: []string{"max_clients: 10", "max_message: 256KiB", "max_statements: 8"},
	config:   "invalidation: off",
})

// A comparison plays scripts to the endpoint and to the second shard, which has the keys of the scripts.
type comparison struct {
	*cluster
	keys  []int64
	shard *client
}

func newComparison(t *testing.T) *comparison {
	c := sharedLimited(t)
	return &comparison{cluster: c, keys: c.keysOn(1, 200_000, 2), shard: connect(t, c.direct(1, "app"))}
}

// errorAfterFailure finds the error of a message in a failed transaction. If the message has a fault of its own too, it
// does not matter which of the two is reported.
var errorAfterFailure = regexp.MustCompile(`Ready\(E\) ((?:\w+Complete |NoData |Parameters\S+ )*)Error\(\w+\)`)

// outcome returns the answers to a script, and the rows that it leaves.
func (c *comparison) outcome(dsn string, s script) string {
	c.Helper()
	c.shard.exec(fmt.Sprintf("delete from probes; insert into probes values (%d, 1)", c.keys[0]))
	w := dial(c, dsn)
	defer w.drop()
	answers := errorAfterFailure.ReplaceAllString(w.play(s, c.keys), "Ready(E) ${1}Error")
	return answers + " " + c.shard.exec("select array_agg(p order by id)::text from probes p")
}

func (c *comparison) check(s script) {
	c.Helper()
	if want, got := c.outcome(c.direct(1, "app"), s), c.outcome(c.endpoint(), s); got != want {
		c.Errorf("%s\nendpoint: %s\n  server: %s", s, got, want)
	}
}

func TestOddSequencesAreAnsweredAsByAServer(t *testing.T) {
	const (
		read  = "select n, g from probes, generate_series(1, 3) g where id = $1"
		write = "update probes set n = n + 1 where id = {key}"
		load  = "/* ringside: key={key} */ copy probes from stdin"
	)
	c := newComparison(t)
	// The endpoint commits a pipeline at a Query, as servers before version 18 do. Later ones leave it open,
	// unless the Query has several statements.
	if !c.since(18) {
		c.check("P - " + write + "|B - -|E -|Q select 1")
	}
	for _, s := range []script{
		"S|S|H|H|S",
		"Q |Q ;;|Q -- ping|Q /* no end",
		"d stray|c|f|Q select 1",
		"P - |B - -|DP -|E -|E -|DS -|S",
		"B - absent|E -|Q select 1|S|E absent|S|DS absent|S|DP absent|S|CS absent|CP absent|S",
		"P a select 1|P a select 2|S|B - a|E -|S",
		"P a begin|P a commit|S|DS a|B - a 1|S",
		"P - select 1|Q select 2|B - -|S",
		"Q begin; savepoint a|P - reset all|B p -|E p|S|Q rollback to a|P - select 1|B p -|E p|S",
		"Q begin|Q begin isolation level serializable|Q " + write + "|Q show transaction_isolation",
		"Q begin|P - set work_mem = '1MB'|B - -|S|Q deallocate all|DP -|S",
		"Q begin|P - select 1|B - -|S|Q |DP -|S|Q deallocate all|E -|S",
		"P - select 1|P - nonsense|S|B - -|S",
		"P - select 1; select 2|S|P - select 1;;|B - -|E -|S",
		"P - select 1|H|W ParseComplete|DS -|H|W Columns|B - -|H|W BindComplete|E -|H|W Complete|S",
		"P - select nonsense|H|W Error|B - -|E -|H|S",
		"P a " + read + "|CS a|B - a {key}|S",
		"P a " + read + "|B p a {key}|CS a|E p 1|E p 1|E p|E p|S",
		"P a " + read + "|B p a {key}|B p a {key}|S|B - a|S|B - a 1 2|S",
		"Q begin|P a " + read + "|B p a {key}|B q a {key}|S|W|W|E p 1|E q 2|S|W|Q fetch p|Q commit|E p|S",
		"Q begin|P a " + read + "|B - a {key}|S|Q select 1|E -|S",
		"P - begin|B p -|B p -|S",
		"P - begin|B - -|E -|E -|S",
		"P - commit|B p -|S|E p|S",
		"P - " + write + "|B - -|E -|E -|S",
		"P - " + write + "|B - -|E -",
		"P - " + write + "|B - -|E -|Q select 1; select 2",
		"P - " + write + "|B - -|E -|Q select 1 / 0|S",
		"P - " + write + "|B - -|E -|P - begin|B - -|E -|S|Q rollback",
		"P - " + write + "|B - -|E -|P - commit|B - -|E -|P - select 1 / 0|B - -|E -|S",
		"P - " + write + "|B - -|E -|P - rollback|B - -|E -|S",
		"P - " + write + " returning n|B - -|E - 1|S",
		"Q " + write + "; select 1 / 0",
		"Q " + write + "; commit; " + write + "; select 1 / 0",
		"Q " + write + "; begin; " + write + "|Q rollback",
		"Q " + write + "; commit; not sql",
		"Q " + write + "; savepoint a",
		"Q begin; select 1 / 0; rollback|Q select 1|P - select 1|S|P - begin|S|P - rollback|B - -|E -|S",
		"P a set work_mem = '1MB'|S|Q begin; select 1 / 0|B - a|S|DS a|S|Q commit",
		"Q begin|Q begin|Q rollback to a|Q commit and chain|Q commit|Q commit|Q rollback and chain",
		"Q begin; savepoint a; " + write + "; select 1 / 0|Q rollback to a; " + write + "; commit",
		"Q set application_name = a; select 1 / 0|Q begin; set application_name = b|Q rollback",
		"P a deallocate a|B - a|E -|B - a|S",
		"P a select 1|P - discard all|B - -|E -|S|B - a|S|Q begin; discard all",
		"F|Q begin; select 1 / 0|F",
		"Q " + load + "|d {KEY}\t1|S|H|c",
		"Q " + load + "; select 1|d {KEY}\t1|f|d late|c|S",
		"Q " + load + "|d nonsense|W|d late|c|Q select 1",
		"P - " + load + "|B - -|E -|S|W CopyIn|d {KEY}\t1|c|S",
		"P - " + load + "|B - -|E -|S|d nonsense|H|W Error|S|W|c|Q select 1",
	} {
		c.check(s)
	}
}

// randomChoices returns the same bytes for the same seed.
func randomChoices(seed uint64, n int) []byte {
	choices := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{byte(seed), byte(seed >> 8)}).Read(choices) // it never fails
	return choices
}

// answeredAfterFailure finds what a server still answers in a failed transaction: Describe of a statement without rows,
// and Execute of a portal whose Bind has failed.
var answeredAfterFailure = regexp.MustCompile(
	`Ready\(E\) (?:\w+Complete )*((?:Parameters\S+ )?NoData|EmptyQueryResponse)`)

// differsAsDocumented reports whether the answers agree up to a difference that the docs announce.
func differsAsDocumented(got, want string) bool {
	if before, _, late := strings.Cut(want, "Error(25001)"); late && strings.HasPrefix(got, before+"Complete(BEGIN)") {
		return true
	}
	return slices.ContainsFunc(answeredAfterFailure.FindAllStringSubmatchIndex(want, -1), func(at []int) bool {
		return strings.HasPrefix(got, want[:at[2]]+"Error ")
	})
}

// FuzzLegalSequences compares the endpoint with a server.
func FuzzLegalSequences(f *testing.F) {
	for seed := range uint64(30) {
		f.Add(randomChoices(seed, 60))
	}
	sharedLimited(f) // the fuzzer gives an input 10 s, which is too little to start it
	f.Fuzz(func(t *testing.T, choices []byte) {
		c, s := newComparison(t), scriptOf(choices)
		want, got := c.outcome(c.direct(1, "app"), s), c.outcome(c.endpoint(), s)
		if got != want && !differsAsDocumented(got, want) {
			t.Errorf("%s\nendpoint: %s\n  server: %s", s, got, want)
		}
	})
}

// FuzzDamagedSequences overwrites bytes of a legal sequence, and leaves in the middle of it. Whatever the endpoint
// makes of that, it must close the connection, give its session back, and leave another client alone.
func FuzzDamagedSequences(f *testing.F) {
	for seed := range uint64(30) {
		f.Add(randomChoices(seed, 60), randomChoices(seed+1000, 3*int(seed%4)), uint8(seed))
	}
	sharedLimited(f) // as above
	f.Fuzz(func(t *testing.T, choices, damage []byte, cut uint8) {
		c := sharedLimited(t)
		keys := c.keysOn(1, 200_000, 2)
		var sent []byte
		for _, step := range scriptOf(choices).steps(keys) {
			if message := scriptMessage(step); message != nil {
				var err error
				sent, err = message.Encode(sent)
				rig.Must(t, err)
			}
		}
		for ; len(damage) >= 3; damage = damage[3:] {
			sent[(int(damage[0])<<8|int(damage[1]))%len(sent)] = damage[2]
		}
		other := connect(t, c.endpoint())
		other.exec("set work_mem = '3MB'")
		const question = "select current_setting('work_mem'), count(*) from users where id = $1"
		other.want("3MB|0", question, keys[0])

		w := dial(t, c.endpoint())
		rig.Must(t, w.Conn.SetDeadline(time.Now().Add(rig.Limit)))
		_, err := w.Conn.Write(sent[:max(len(sent)-int(cut), 0)])
		rig.Must(t, err)
		if cut%2 == 0 {
			_ = w.Conn.(*net.TCPConn).CloseWrite() // the endpoint may have closed it already
			if _, err := io.Copy(io.Discard, w.Conn); err != nil && err.(net.Error).Timeout() {
				t.Fatalf("the endpoint keeps the connection after %q", sent)
			}
		}
		w.drop()
		other.want("3MB|0", question, keys[0])
		c.awaitNoSessionInUse()
		connect(t, c.endpoint()).want("4MB|0", question, keys[0])
	})
}

// awaitNoSessionInUse waits until the endpoint has no session for a client, and no shard a transaction of one.
func (c *cluster) awaitNoSessionInUse() {
	c.Helper()
	console := dial(c, dsn(c.First().Postgres, "app", "pgbouncer"))
	defer console.drop()
	rig.Eventually(c, func() error {
		if servers := console.query("show servers"); strings.Contains(servers, "|active|") || !strings.Contains(servers, "Complete") {
			return fmt.Errorf("sessions are in use: %s", servers)
		}
		return nil
	})
	shard := connect(c, c.direct(1, "ringside"))
	defer shard.close()
	shard.await("0", "select count(*) from pg_stat_activity where usename = 'app' and state <> 'idle'")
}
