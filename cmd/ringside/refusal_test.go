package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// What a sidecar refuses is said in one line, with where to look, whether it was asked for a change or for a plan.
func TestRefusedByASidecar(t *testing.T) {
	for _, c := range []struct {
		status int
		reason string
		args   string
		want   string
	}{
		{404, "there is no shard s9", "move plan --vnodes 1-2 --to s9", "there is no shard s9: ringside ring lists those that there are"},
		{404, "there is no shard s9", "override set 42 s9 --dry-run", "there is no shard s9: ringside ring lists those that there are"},
		{404, "there is no cache server c9", "cache drain c9", "there is no cache server c9: ringside ring lists those that there are"},
		{404, "there is no move 9", "move cancel 9", "there is no move 9: ringside move status lists the latest"},
		{404, "no keyspace has table \"x\": it must be one of users", "shard attach x", "no keyspace has table \"x\": it must be one of users"},
		{404, "there is no \"/moves/plan\" here", "move plan", "HOST does not know /moves/plan (there is no \"/moves/plan\" here): is it the admin address of a sidecar of this version?"},
		{409, "shard key \"42\" is on shard s2 already", "override set 42 s2 --dry-run", "shard key \"42\" is on shard s2 already"},
		{409, "shard s3: failed to connect:\n\tone\n\ttwo", "shard add s3 postgres://h/db", "shard s3: failed to connect: one two"},
		{403, "no admin.token is configured", "cache drain c1", "HOST takes no changes: no admin.token is configured"},
	} {
		body, err := json.Marshal(map[string]string{"error": c.reason})
		if err != nil {
			t.Fatal(err)
		}
		host := answering(t, c.status, string(body))
		got := ringside(t, nil, append(strings.Fields(c.args), "--admin", host)...)
		got.want(t, exitFailed, "", "ringside: "+strings.ReplaceAll(c.want, "HOST", host)+"\n")
	}
}

// So is what an answer says of failures.
func TestReasonsAreLines(t *testing.T) {
	host := answering(t, 200, `{"epoch":1,"shards":[],"faults":["shard s3: failed to connect:\n\tone\n\ttwo"]}`)
	got := ringside(t, nil, "move", "verify", "--admin", host)
	got.want(t, exitFailed, "FAULT\nshard s3: failed to connect: one two\n", "ringside: the shards are not as the shard map says, or could not be looked at (faults: 1)\n")
}

// Flags that are each right for themselves, and not together, are a wrong call: nothing is asked.
func TestMisuse(t *testing.T) {
	for args, want := range map[string]string{
		"move plan --vnodes 1-2":                   "--vnodes and --to go together",
		"move start --to s2":                       "--vnodes and --to go together",
		"move plan --by load --vnodes 1 --to s2":   "--by load is about what the weights ask for",
		"ring --admin ftp://h":                     `--admin is "ftp://h"`,
		"ring --timeout 0s":                        "--timeout is 0s: it must be more than 0",
		"ring --timeout=-1s":                       "--timeout is -1s: it must be more than 0",
		"cache drain c1 --wait --wait-limit=-5s":   "--wait-limit is -5s: it must be more than 0",
		"move start --wait --wait-limit=0s":        "--wait-limit is 0s: it must be more than 0",
		"shard weight s1 0 --wait --wait-limit=0s": "--wait-limit is 0s: it must be more than 0",
		"override clear k --wait --wait-limit=0s":  "--wait-limit is 0s: it must be more than 0",
		"demo --caches 0":                          "--caches is 0; allowed are 1 to 49",
	} {
		if got := ringside(t, nil, strings.Fields(args)...); got.code != exitUsage || got.stdout != "" || !strings.HasPrefix(got.stderr, "ringside: "+want) || strings.Count(got.stderr, "\n") != 1 {
			t.Errorf("%s: %v", args, got)
		}
	}
	for _, args := range [][]string{{"lookup", "a\xff"}, {"override", "set", "a\xff", "s2"}} {
		if got := ringside(t, nil, args...); got.code != exitUsage || !strings.HasPrefix(got.stderr, `ringside: "a\xff" is not UTF-8: `) {
			t.Errorf("%q: %v", args, got)
		}
	}
	env := map[string]string{"RINGSIDE_TOKEN": "secret\n"}
	ringside(t, env, "ring").want(t, exitUsage, "", "ringside: RINGSIDE_TOKEN must be printable ASCII without spaces: is there a line break at its end?\n")
	if got := ringside(t, nil, "override", "set", "", "s2"); got.code != exitUsage || got.stderr != "ringside: SHARD_KEY is empty\n" {
		t.Error(got)
	}
}

// The demo names commands as the user has called it, and keeps for ringside loadtest what --json prints.
func TestTheDemoSaysWhatToTry(t *testing.T) {
	r := demoReady{Ready: true, Dir: t.TempDir(), Token: "secret", Sidecars: []demoSidecar{{Name: "a1", Redis: "h:1", Admin: "h:2"}}, Spares: []demoServer{{Name: "spare", Addr: "h:3"}}}
	r.Sidecars[0].Postgres = "postgres://app:app@h:4/app?sslmode=disable"
	r.Sidecars[0].Config = filepath.Join(r.Dir, "a1.yaml")
	const rows = `to write a row as a Redis key: redis-cli -p 1 SET user:42 '{"visits":7}'
to change that row by SQL: psql postgres://app:app@h:4/app -c "UPDATE users SET name = 'Ada' WHERE id = 42"
to read it: redis-cli -p 1 GET user:42
`
	if got := r.hint("bin/ringside", false); got != rows {
		t.Errorf("without rows, and with the spare in the ring: %s", got)
	}
	r.Rows = 5000
	want := rows + "to add the spare cache server: bin/ringside cache add spare h:3 --wait -c DIR/a1.yaml\n" +
		"to run a load test: bin/ringside loadtest --demo DIR/demo.json --warm\n"
	if got := r.hint("bin/ringside", true); got != strings.ReplaceAll(want, "DIR", r.Dir) {
		t.Error(got)
	}
	if err := r.keep(); err != nil {
		t.Fatal(err)
	}
	var printed bytes.Buffer
	if err := json.NewEncoder(&printed).Encode(r); err != nil {
		t.Fatal(err)
	}
	kept, err := os.ReadFile(r.file())
	if err != nil || string(kept) != printed.String() {
		t.Errorf("%v, %s", err, kept)
	}
	if info, err := os.Stat(r.file()); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("%v: the token is for others to read: %v", err, info)
	}
}

// Moves are listed by the latest, so one that is waited for is asked for by its number: else it could end unseen, and be waited for in vain.
func TestAMoveIsWaitedForByItsNumber(t *testing.T) {
	const others = `{"move":9,"part":12,"state":"running"},{"move":8,"part":11,"state":"done"}`
	for own, want := range map[string]result{
		`,{"move":3,"part":4,"state":"done"}`:                   {exitDone, "move 3: 1 vnode in 1 part\n", "1 of 1 part done, 0 of about 0 rows copied\n"},
		`,{"move":3,"part":4,"state":"failed","why":"no room"}`: {exitFailed, "move 3: 1 vnode in 1 part\n", "0 of 1 part done, 0 of about 0 rows copied\nringside: 1 of 1 part cancelled: no room\n"},
		"": {exitFailed, "move 3: 1 vnode in 1 part\n", "ringside: move 3 is not listed any more (is the sidecar of an earlier version?): ringside move verify tells whether all rows are where they belong\n"},
	} {
		mux := http.NewServeMux()
		mux.HandleFunc("POST /moves/start", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, `{"id":3,"parts":1,"vnodes":1}`) })
		mux.HandleFunc("GET /moves", func(w http.ResponseWriter, r *http.Request) {
			if id := r.URL.Query().Get("id"); id != "3" {
				t.Errorf("asked for move %q", id)
			}
			fmt.Fprintf(w, `{"moves":[%s%s]}`, others, own)
		})
		s := httptest.NewServer(mux)
		got := ringside(t, nil, "move", "start", "--wait", "--admin", s.Listener.Addr().String())
		s.Close()
		if got != want {
			t.Errorf("got %v\nwant %v", got, want)
		}
	}
}

// Whoever waits for the end of what is called off is told how far it had come.
func TestACancelledMoveIsWaitedFor(t *testing.T) {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /moves/cancel", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, `{"id":3}`) })
	mux.HandleFunc("GET /moves", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `{"moves":[{"move":3,"part":4,"state":"done","copied":7,"rows":7},{"move":3,"part":5,"state":"cancelled","rows":2}]}`)
	})
	s := httptest.NewServer(mux)
	defer s.Close()
	addr := s.Listener.Addr().String()
	const far = "1 of 2 parts done, 7 of about 9 rows copied\n"
	ringside(t, nil, "move", "cancel", "3", "--wait", "--admin", addr).want(t, exitDone, "move 3 has ended: "+far, far)
	ringside(t, nil, "move", "cancel", "3", "--admin", addr).want(t, exitDone, "move 3 is being cancelled; parts that are committed stay where they are\n", "")
}

// A folder of a demo goes on with the servers that it was begun with: others would not be in its topology, and those that are would not be there.
func TestTheDemoGoesOnAsItWasBegun(t *testing.T) {
	r := demoReady{Dir: t.TempDir(), Shards: []demoShard{{Name: "s1"}}, Caches: []demoServer{{Name: "c1", Addr: "127.0.0.1:20301"}, {Name: "c2", Addr: "127.0.0.1:20302"}}}
	if err := r.keep(); err != nil {
		t.Fatal(err)
	}
	want := "ringside: " + r.Dir + " holds a demo that was begun with --caches 2 --shards 1 --base-port 20000: go on with these, or use another folder\n"
	for _, args := range []string{"--caches 3 --shards 1 --base-port 20000", "--caches 2 --shards 2 --base-port 20000", "--caches 2 --shards 1 --base-port 21000"} {
		ringside(t, nil, append(strings.Fields("demo "+args), "--dir", r.Dir)...).want(t, exitUsage, "", want)
	}
	for _, c := range []demoCmd{{Caches: 2, Shards: 1, BasePort: 20000, Dir: r.Dir}, {Caches: 9, Shards: 9, BasePort: 16000, Dir: t.TempDir()}, {Caches: 9, Shards: 9, BasePort: 16000}} {
		if err := c.goesOn(); err != nil {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
