package apps

import (
	"testing"

	"ringside/internal/rig"
)

// A quickStart uses a library as its documentation shows, at REDIS_URL and, if it needs a second sidecar, at
// OTHER_REDIS_URL.
type quickStart struct {
	library string
	command func(*testing.T) []string
	// needsWhole is set if the library uses keys together that share no tag.
	needsWhole bool
	prints     string
}

var quickStarts = []quickStart{{
	library:    "Sidekiq",
	command:    func(t *testing.T) []string { return rubyCommand(t, "quickstart.rb") },
	needsWhole: true,
	prints: `ran 1 urgent
ran 2 ordinary
heartbeat critical default
failed 0, enqueued 0, scheduled 1
`,
}, {
	library:    "Celery",
	command:    func(t *testing.T) []string { return []string{python(t), "-u", "testdata/celery/tasks.py"} },
	needsWhole: true,
	prints: `task 8
group [0, 2, 4, 6, 8]
chord 90
ping [[{'ok': 'pong'}]]
`,
}, {
	library:    "BullMQ",
	command:    func(t *testing.T) []string { return nodeCommand(t, "bullmq.mjs") },
	needsWhole: true,
	prints: `plain blue
delayed green
flaky red
parent black and white
completed 6
workers 1
`,
}, {
	library: "Socket.IO",
	command: func(t *testing.T) []string { return nodeCommand(t, "socketio.mjs") },
	prints: `broadcast a:a b:a c:a d:a
fetchSockets a b c d
emitWithAck a b c d
serverSideEmitWithAck b c d
broadcast a:d b:d c:d d:d
fetchSockets a b c d
emitWithAck a b c d
serverSideEmitWithAck a b c
`,
}, {
	library: "rueidis",
	command: func(t *testing.T) []string { return []string{rig.Build(t, "rueidis", "testdata/rueidis")} },
	prints: `profile Ada
profile Grace
profile Edsger
user:1 Ada
user:1 Grace
user:1 Edsger
`,
}}

func TestQuickStarts(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	// The control: it shows that a failure below is ringside's, and not that of a library's version.
	t.Run("one Redis", func(t *testing.T) {
		t.Parallel()
		addr := rig.Redis(t).Addr()
		runQuickStarts(t, addr, addr, 0)
	})
	for _, s := range []setting{defaults, whole} {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			c := startCluster(t, s)
			runQuickStarts(t, c.Sidecars[0].Redis, c.Sidecars[1].Redis, s.db)
		})
	}
}

func runQuickStarts(t *testing.T, addr, otherAddr string, wholeDB int) {
	for _, q := range quickStarts {
		t.Run(q.library, func(t *testing.T) {
			t.Parallel()
			db := 0
			if q.needsWhole {
				db = wholeDB
			}
			a := startApp(t, q.command(t), "REDIS_URL="+redisURL(addr, db), "OTHER_REDIS_URL="+redisURL(otherAddr, db))
			a.wait()
			if a.output.String() != q.prints {
				t.Errorf("want the output\n%s", q.prints)
			}
		})
	}
}
