package engine

import (
	"slices"
	"strings"
	"testing"
	"time"
)

// Three timers of the SQL port send messages in a client's session. No setting stops them.
const (
	heartbeatAfter  = time.Second            // a commit keeps its waiting branches alive
	recheckAfter    = time.Second            // a statement has its ownership check repeated
	redescribeAfter = 750 * time.Millisecond // a cached read has its columns and rights described again
)

// dropTimed takes from a round what those timers have sent, but only if they were due. statement is how long the
// statement has taken, and sinceFirst the time since it was first sent.
func dropTimed(sent round, statement, sinceFirst time.Duration) {
	for shard, requests := range sent {
		switch {
		case statement >= recheckAfter && mentions(requests, "ringside.served_since("),
			sinceFirst >= redescribeAfter && mentions(requests, "has_column_privilege("):
			delete(sent, shard)
		case statement >= heartbeatAfter:
			sent[shard] = slices.DeleteFunc(requests, func(r *request) bool { return r.heartbeat })
		}
	}
}

func mentions(requests []*request, sql string) bool {
	return slices.ContainsFunc(requests, func(r *request) bool {
		return r.is("B") && strings.Contains(r.statement.Query, sql)
	})
}

// checkSlowRun delays each round trip until all three timers are due.
func (p *player) checkSlowRun(t *testing.T) {
	const statements = `select name from users where id = 4
select bio as late from profiles where id = 4
quiet: begin; select from users where id = 3; update users set n = 1 where id = 4
commit`
	slow := *p
	slow.ping = func() error {
		time.Sleep(recheckAfter * 6 / 10) // twice in a round
		return p.ping()
	}
	// Another alias gives the second run a description of its own.
	got := slow.play(t, statements)
	if want := p.play(t, strings.Replace(statements, "late", "soon", 1)); got != strings.Replace(want, "soon", "late", 1) {
		t.Errorf("got:\n%s\nwant:\n%s", got, want)
	}
}
