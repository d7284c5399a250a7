package systemtest

import (
	"slices"
	"strings"
	"testing"

	"ringside/internal/local/localcluster"
	"ringside/systemtest/history"
)

// Guards the proof of plain keys: its load and its check find nothing on a sound cluster, and find each kind of damage
// that is done to a key behind the sidecars' back.
func TestProofOfPlainKeysCanFail(t *testing.T) {
	t.Parallel()
	c := own(t, func(o *localcluster.Options) { o.CachesOnly, o.Caches, o.Config = true, 1, patient })
	server := dial(t, c.Caches[0].Addr())
	for _, test := range []struct {
		name   string
		tagged bool
		damage string // a script on the register's key
		want   []string
	}{
		{"nothing", true, `return 1`, nil},
		{"a string is gone", false, `return redis.call('DEL', KEYS[1])`, []string{": lost: "}},
		{"a whole tag is gone", true, `return redis.call('DEL', KEYS[1], KEYS[1] .. ':value')`, []string{": lost: "}},
		{
			"the undeclared key is old", true,
			`return redis.call('SET', KEYS[1] .. ':value', redis.call('LINDEX', KEYS[1], -2))`,
			[]string{": stale: ", " is torn: "},
		},
		{
			"a write is applied twice", true,
			`return redis.call('RPUSH', KEYS[1], redis.call('LINDEX', KEYS[1], -1))`, []string{" twice"},
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			server.want(t, ":0", "EVAL", `for _, k in ipairs(redis.call('KEYS', '*plain:*')) do redis.call('DEL', k) end
				return 0`, "0")
			p := newProof(t, c, nil, 0)
			p.patience = longPatience
			defer p.end()
			p.runPlain(func(string) bool { return true })
			p.awaitPlainWrites()
			p.end()
			r := p.plain[slices.IndexFunc(p.plain, func(r *plainRegister) bool { return r.tagged == test.tagged })]
			p.setTwice(r)
			if reply := server.do(t, "EVAL", test.damage, "1", r.key); strings.HasPrefix(reply, "-") {
				t.Fatal(reply)
			}
			var found []string
			for _, v := range p.checkAllPlain() {
				found = append(found, v.String())
			}
			found = append(found, p.faults()...)
			for _, want := range test.want {
				if !slices.ContainsFunc(found, func(text string) bool { return strings.Contains(text, want) }) {
					t.Errorf("%q is not among what was found: %q", want, found)
				}
			}
			for _, text := range found {
				if len(test.want) == 0 || !strings.HasPrefix(text, r.key) {
					t.Errorf("found in a key that was not damaged: %s", text)
				}
			}
		})
	}
}

// setTwice makes the last two writes of a register acknowledged ones that give it a value.
func (p *proof) setTwice(r *plainRegister) {
	p.t.Helper()
	w, inARow := dial(p.t, p.addrs[0]), 0
	for inARow < 2 {
		q := r.write(p.writes.Add(1))
		if done, err := p.askPlain(w, 0, []plainRequest{q}); len(done) == 0 {
			p.t.Fatalf("%q: %s (%v)", q.command, p.answers[q.mark], err)
		}
		if inARow++; valueOfMark(q.mark) == history.Absent {
			inARow = 0
		}
	}
}
