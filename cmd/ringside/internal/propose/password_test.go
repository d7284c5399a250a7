package propose

import (
	"cmp"
	"strings"
	"testing"
)

// Guards P13: a file with a keyspace has a password, and one that the user has already goes first.
func TestAKeyspaceBringsAPassword(t *testing.T) {
	for _, test := range []struct {
		server, listen string
		env            map[string]string
		want           string // empty: a random one
	}{
		{server: "127.0.0.1"},
		{server: "127.0.0.1", listen: "unix:/run/ringside.sock"},
		{server: "127.0.0.1", listen: "0.0.0.0:7000", want: "to-be-chosen"},
		{server: "127.0.0.1", env: map[string]string{passwordVariable: "own"}, want: "own"},
		{server: "redis://:servers@127.0.0.1", want: "servers"},
	} {
		from := Sources{Postgres: "postgres://127.0.0.1/app", Keyspaces: []string{"users"}}
		d, cfg := loaded(t, Options{Redis: []string{test.server}, Listen: test.listen}, from, test.env)
		got := string(cfg.Redis.Password)
		isInText := strings.Contains(string(d.render()), ":-"+got+"}")
		if got == "" || got != cmp.Or(test.want, d.ownPassword) || isInText != (test.want == "") {
			t.Errorf("%+v: the password is %q in:\n%s", test, got, d.render())
		}
	}
}
