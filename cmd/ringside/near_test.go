package main

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"ringside/internal/testtier"
)

const nearHeader = "KEYS … STATE … LEASE  WRITES WAIT  IN THE FILE\n"

// The cluster has no catalog.
func TestNearPrefixesAreSetAndTurnedOff(t *testing.T) {
	testtier.Slow(t)
	t.Parallel()
	s := serve(t, 2, "token")
	s.expect(t, "near list", 0, "nothing is near\n", "")
	s.expect(t, "near off --wait", 0, "nothing is near\n", "")
	s.expect(t, "near set flags: 20ms --wait", 0, `the near cache is on for prefix "flags:" with a lease of 20ms, epoch …`+
		"\neach write of plain keys with this prefix takes 20ms longer\n", "…")
	s.expect(t, "near set flags: 1500us --wait --json", 0, `{"epoch":…,"records":[{"prefix":"flags:","state":"on",`+
		`"lease_ms":1.5,"reads_ms":1.5,"writes_ms":1.5}],"nowait":false}`+"\n", "…")
	s.expect(t, "near set conf: 5ms", 0, "…", "")
	s.expect(t, "near list --wait", 0, nearHeader+
		`prefix "flags:"  on     1.5ms  1.5ms        -`+"\n"+`prefix "conf:"   on     5ms    5ms          -`+"\n", "…")
	s.expect(t, "near off flags: --wait", 0,
		`the near cache is off for prefix "flags:", epoch …`+"\nwrites of plain keys with this prefix do not wait\n", "…")
	s.expect(t, "near off flags:", 0, `the near cache is off for prefix "flags:"…`, "")
	s.expect(t, "near set more: 5ms", 0, "…", "")
	s.expect(t, "near off --wait", 0, `…off for prefix "conf:"…off for prefix "more:"…`, "…")
	s.expect(t, "near list --json", 0, `{"epoch":…,"records":[],"nowait":false}`+"\n", "")
}

func TestNearCommandsRefuseBadInput(t *testing.T) {
	t.Parallel()
	s := serve(t, 1, "token")
	for line, want := range map[string]string{
		"near set flags:":    `expected "<lease>"…`,
		"near set flags: 5":  `<lease>: "5" needs a unit…`,
		"near set flags: 0s": "the lease is 0: to turn the near cache off, use `ringside near off`\n",
	} {
		s.expect(t, line, exitUsage, "", "ringside: "+want)
	}
	for line, want := range map[string]string{
		"near set flags: 1h":   "the lease is 1h0m0s: it must be from 1ms to …, which is half of view_ttl\n",
		"near set flags:* 5ms": `the prefix is "flags:*": a prefix is not a pattern, so leave the * out` + "\n",
		"near off flags:":      "prefix \"flags:\" is not near: see `ringside near list`\n",
	} {
		s.expect(t, line, exitFailed, "", "ringside: "+want)
	}
	ringside(t, s.env, "near", "off", "", "--admin", s.admin).
		want(t, exitUsage, "", "ringside: the name of the keyspace or prefix is empty\n")

	for _, test := range []struct {
		method, token, body string
		status              int
		want                string
	}{
		{"GET", "", "", 200, `"records":[]`},
		{"POST", "", `{"off":true}`, 401, "changes need the token"},
		{"POST", "wrong", `{"off":true}`, 401, "the token is wrong"},
		{"PUT", "token", `{"off":true}`, 405, "GET, HEAD or POST"},
		{"POST", "token", `{}`, 400, "either lease or off"},
		{"POST", "token", `{"name":"a","lease":"5ms","off":true}`, 400, "either lease or off"},
		{"POST", "token", `{"lease":"5ms"}`, 400, "name is missing"},
		{"POST", "token", `{"name":"","off":true}`, 400, "name is missing"},
		{"POST", "token", `{"name":"a","lease":5}`, 400, "lease must be text"},
		{"POST", "token", `{"name":"a","lease":"soon"}`, 400, "is no duration"},
		{"POST", "token", `{"name":"a","lease":"0s"}`, 400, "the lease is 0s"},
		{"POST", "token", `{"name":"a","off":true}`, 404, "is not near"},
	} {
		req, err := http.NewRequest(test.method, "http://"+s.admin+"/near", strings.NewReader(test.body))
		if err != nil {
			t.Fatal(err)
		}
		if req.Close = true; test.token != "" {
			req.Header.Set("Authorization", "Bearer "+test.token)
		}
		res, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(res.Body)
		if _ = res.Body.Close(); err != nil || res.StatusCode != test.status || !strings.Contains(string(text), test.want) {
			t.Errorf("%+v: %d %s, %v", test, res.StatusCode, text, err)
		}
	}
	s.expect(t, "near list", 0, "nothing is near\n", "")
}
