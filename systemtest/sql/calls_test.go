package sql

import "testing"

// Guards P3 for a function that the sidecar has found to only compute, and that a direct connection then replaces.
func TestAFunctionThatOnlyComputedIsReplaced(t *testing.T) {
	const call, show = "select computes()", "select current_user, current_setting('work_mem') = '7MB'"
	const setsBoth = "perform set_config('work_mem', '7MB', false), set_config('role', 'other', false)"
	c := fewSessions(t)
	// run gives check two clients that have called the function, and a way to replace its body.
	run := func(name, volatility string, sessions int, check func(a, b *client, others *crowd, replace func(string))) {
		t.Run(name, func(t *testing.T) {
			others, direct := newCrowd(c.handle(t), sessions), connect(t, c.direct(0, "app"))
			a, b := connect(t, c.endpoint()), connect(t, c.endpoint())
			replace := func(body string) {
				direct.exec("create or replace function computes() returns int " + volatility +
					" language plpgsql as $$ begin " + body + "; return 1; end $$")
			}
			replace("null")
			defer a.exec("discard all")
			a.exec("comment on function computes is ''") // the sidecar has the function when this returns
			a.exec(call)
			b.exec(call)
			check(a, b, others, replace)
		})
	}
	run("settings follow their client", "volatile", 1, func(a, b *client, others *crowd, replace func(string)) {
		replace(setsBoth)
		a.exec(call)
		b.want("app|f", show)
		others.shuffle()
		a.want("other|t", show)
	})
	run("also if the stamp is known by the commit", "volatile", 2, func(a, b *client, _ *crowd, replace func(string)) {
		a.exec("begin")
		replace(setsBoth)
		a.exec(call)
		b.exec(call)
		b.exec("reset role")
		takeSession(b)
		a.exec("commit")
		connect(a.t, c.endpoint()).want("app|f", show) // in the session that a has had
		a.want("other|t", show)
	})
	for name, end := range map[string]string{"a lock stays with its client": "commit", "also after a rollback": "rollback"} {
		run(name, "volatile", 2, func(a, b *client, others *crowd, replace func(string)) {
			replace("perform pg_advisory_lock(7)")
			a.exec("begin;" + call + ";" + end)
			b.want("f", "select pg_try_advisory_lock(7)")
			others.shuffle()
			a.want("t", "select pg_advisory_unlock(7)")
		})
	}
	run("no other client gets what a stable one leaves", "stable", 1, func(a, b *client, _ *crowd, replace func(string)) {
		replace(setsBoth)
		a.exec(call)
		b.want("app|f", show)
	})
}
