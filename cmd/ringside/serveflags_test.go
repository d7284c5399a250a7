package main

import (
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"ringside/internal/local/childproc"
	"ringside/internal/rig"
)

func (s *served) serveArgs(servers ...string) []string {
	return append([]string{"serve", "--redis", strings.Join(servers, ",")}, s.listenFlags()...)
}

func TestServeWithoutAFileServesTheServersGiven(t *testing.T) {
	t.Parallel()
	first, second := rig.Redis(t), rig.Redis(t)
	a, b := first.Addr(), second.Addr()
	commandIn(t, a, 0, "MSET", "who", "a", "x", "1")
	commandIn(t, b, 0, "MSET", "who", "b", "x", "1")
	env := map[string]string{"XDG_STATE_HOME": t.TempDir(), "RINGSIDE_TOKEN": "token"}
	s := &served{admin: freeAddr(t), redis: freeAddr(t), env: env}
	other := &served{admin: freeAddr(t), redis: freeAddr(t), env: env}
	wantServed := func(s *served, want string) {
		t.Helper()
		const script = "return redis.call('GET', KEYS[1]) .. redis.call('GET', KEYS[2])" // needs a whole database
		if got := commandIn(t, s.redis, 0, "EVAL", script, 2, "who", "x"); got != want+"1" {
			t.Fatalf("%s is served, want %s", got, want)
		}
	}
	wantRefused := func(s *served, want string, servers ...string) {
		t.Helper()
		if got := ringside(t, env, s.serveArgs(servers...)...); got.code != 1 || !strings.Contains(got.stderr, want) {
			t.Fatalf("%v: %v\nwant %s", servers, got, want)
		}
	}

	stop, stopOther := s.launch(t, s.serveArgs(a)), other.launch(t, other.serveArgs(b))
	wantServed(s, "a")
	wantServed(other, "b")
	wantSaid(t, s.log.String(), "redis="+s.redis+" admin="+s.admin)
	stop()
	stopOther()

	stop = s.launch(t, s.serveArgs(b))
	wantServed(s, "b")
	stop()
	wantRefused(other, "has other servers, which own its keys: start with --redis "+b+" and", a, b)
	fresh := &served{admin: freeAddr(t), redis: freeAddr(t)}
	wantRefused(fresh, "belongs to another ringside cluster", a, b)

	// A new process at the address has keys and no marker.
	if err := first.Restart(t.Context()); err != nil {
		t.Fatal(err)
	}
	commandIn(t, a, 0, "MSET", "who", "new", "x", "1")
	commandIn(t, b, 0, "FLUSHALL")
	stop = s.launch(t, s.serveArgs(a))
	wantServed(s, "new")
	s.expect(t, "cache add c2 "+b+" --wait", 0, "…", "…")
	stop()

	stop = s.launch(t, s.serveArgs(a))
	wantServed(s, "new")
	wantSaid(t, s.log.String(), "the cluster's servers were changed since its first start")
	stop()
	stop = fresh.launch(t, fresh.serveArgs(a)) // with an empty data_dir
	wantServed(fresh, "new")
	wantSaid(t, fresh.log.String(), "is served with its own ring")
	stop()
	commandIn(t, a, 0, "DEL", "rs:copy:topology")
	commandIn(t, b, 0, "DEL", "rs:copy:topology")
	wantRefused(&served{admin: freeAddr(t), redis: freeAddr(t)}, "by another ring", a)

	if err := second.Kill(); err != nil {
		t.Fatal(err)
	}
	s.launch(t, s.serveArgs(b, a))
	wantServed(s, "new")
}

func TestServeWithoutAFileOutlivesSIGHUP(t *testing.T) {
	t.Parallel()
	s := &served{admin: freeAddr(t), redis: freeAddr(t)}
	p, err := childproc.Start(childproc.Options{
		Path: os.Args[0], Args: append(s.serveArgs(rig.Redis(t).Addr()), "--data-dir", t.TempDir()),
		Env: []string{asProgram + "=1", "RINGSIDE_PASSWORD=secret"},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := p.Stop(syscall.SIGTERM, time.Minute); err != nil || t.Failed() {
			t.Errorf("serve: %v\n%s", err, p.Output())
		}
	})
	rig.Await(t, "the proxy is ready", func() bool { return strings.Contains(p.Output(), "msg=ready") })
	if err := syscall.Kill(p.PID(), syscall.SIGHUP); err != nil {
		t.Fatal(err)
	}
	rig.Await(t, "the signal is logged", func() bool { return strings.Contains(p.Output(), "SIGHUP changes nothing") })
	c := dialLines(t, "tcp", s.redis)
	if got := []string{c.do("SET a 1")[:7], c.do("AUTH secret"), c.do("SET a 1")}; !slices.Equal(got, []string{"-NOAUTH", "+OK", "+OK"}) {
		t.Errorf("the replies: %q", got)
	}
}

func TestServeSaysHowToStart(t *testing.T) {
	server := freeAddr(t)
	for line, want := range map[string]string{
		"serve":                             "ringside serve --redis redis://127.0.0.1:6379 ",
		"serve --name a1":                   "ringside serve -c ringside.yaml ",
		"serve -c f.yaml --redis " + server: "-c takes all settings from the file",
		"serve -c f.yaml --name a1":         "-c takes all settings from the file",
		"serve --redis " + server + " --listen 0.0.0.0:0": "set RINGSIDE_PASSWORD",
	} {
		if got := ringside(t, nil, strings.Fields(line)...); got.code != 2 || !strings.Contains(got.stderr, want) {
			t.Errorf("%s: %v\nwant %s", line, got, want)
		}
	}
}
