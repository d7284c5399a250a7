package sql

import "testing"

// fewSessionsLimit is how many sessions the clients of fewSessions can have together.
const fewSessionsLimit = 3

// fewSessions has one shard with a small budget. Each test has all its sessions.
var fewSessions = shared(plan{maxConnections: 5, queryWait: "20s", config: "invalidation: off"})

// A crowd is clients in open transactions, which decide what sessions of fewSessions are left for a test's own.
type crowd struct {
	holding []*client
	spare   *client
}

func newCrowd(c *cluster, leave int) *crowd {
	c.Helper()
	others := &crowd{spare: connect(c, c.endpoint())}
	for range fewSessionsLimit - leave {
		holder := connect(c, c.endpoint())
		takeSession(holder)
		others.holding = append(others.holding, holder)
	}
	return others
}

func takeSession(holder *client) {
	holder.t.Helper()
	holder.exec("begin; select from notes limit 0")
}

// shuffle takes a session that is left, and gives up the one that the crowd has held longest.
func (others *crowd) shuffle() {
	others.spare.t.Helper()
	takeSession(others.spare)
	others.spare, others.holding = others.holding[0], append(others.holding[1:], others.spare)
	others.spare.exec("commit")
}

// The other tests would prove little if their clients did not meet in one session, or never left it.
func TestACrowdDecidesTheSession(t *testing.T) {
	c := fewSessions(t)
	others := newCrowd(c, 1)
	a, b := connect(t, c.endpoint()), connect(t, c.endpoint())
	const session = "select pid from pg_backend_pid() pid"
	first := a.exec(session)
	b.want(first, session)
	others.shuffle()
	if a.exec(session) == first {
		t.Errorf("the client is still in session %s", first)
	}
}
