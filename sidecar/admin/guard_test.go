package admin

import (
	"context"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"testing"
)

func TestAdmit(t *testing.T) {
	bearerOf := func(s string) string { return "Authorization: Bearer " + s }
	for _, test := range []struct {
		name, remote, host, token string
		headers                   []string
		want                      int // 0: admitted
	}{
		{"this machine", here, "127.0.0.1:6381", token, nil, 0},
		{"this machine, no token configured", here, "127.0.0.1:6381", "", nil, 0},
		{"IPv6", "[::1]:5000", "[::1]:6381", token, nil, 0},
		{"IPv4 in IPv6", "[::ffff:127.0.0.1]:5000", "127.0.0.1", token, nil, 0},
		{"by name", here, "localhost:6381", token, nil, 0},
		{"by name, no port", here, "LOCALHOST", token, nil, 0},
		{"by name, absolute", here, "localhost.:6381", token, nil, 0},
		{"bare IPv6 host", here, "[::1]", token, nil, 0},
		{"another token than this sidecar's does no harm", here, "127.0.0.1", token, []string{bearerOf("other")}, 0},
		{"a name bound to this machine", here, "evil.example:6381", token, nil, http.StatusMisdirectedRequest},
		{"a name that looks like ours", here, "localhost.evil.example", token, nil, http.StatusMisdirectedRequest},
		{"an address in a name", here, "127.0.0.1.evil.example", token, nil, http.StatusMisdirectedRequest},
		{"no host", here, "", token, nil, http.StatusMisdirectedRequest},
		{"a name, with the token", here, "ringside.svc:6381", token, []string{bearerOf(token)}, 0},

		{"elsewhere", there, "10.0.0.9:6381", token, nil, http.StatusUnauthorized},
		{"elsewhere, with the token", there, "10.0.0.9:6381", token, []string{bearerOf(token)}, 0},
		{"elsewhere, scheme in lower case", there, "10.0.0.9:6381", token, []string{"Authorization: bearer " + token}, 0},
		{"elsewhere, wrong token", there, "10.0.0.9:6381", token, []string{bearerOf(token + "x")}, http.StatusUnauthorized},
		{"elsewhere, empty token", there, "10.0.0.9:6381", token, []string{"Authorization: Bearer "}, http.StatusUnauthorized},
		{"elsewhere, basic", there, "10.0.0.9:6381", token, []string{"Authorization: Basic " + token}, http.StatusUnauthorized},
		{"elsewhere, no token configured", there, "10.0.0.9:6381", "", nil, http.StatusForbidden},
		{"elsewhere, empty token for none configured", there, "10.0.0.9:6381", "", []string{"Authorization: Bearer "}, http.StatusForbidden},
		{"an unreadable address", "@", "127.0.0.1", token, nil, http.StatusUnauthorized},
		{"a proxy on this machine", here, "127.0.0.1", token, []string{"X-Forwarded-For: 10.1.2.3"}, http.StatusUnauthorized},
		{"a proxy on this machine, standard header", here, "127.0.0.1", token, []string{"Forwarded: for=10.1.2.3"}, http.StatusUnauthorized},

		{"our own page", here, "127.0.0.1", token, []string{"Sec-Fetch-Site: same-origin", "Sec-Fetch-Mode: cors"}, 0},
		{"typed in", here, "127.0.0.1", token, []string{"Sec-Fetch-Site: none", "Sec-Fetch-Mode: navigate"}, 0},
		{"a link", here, "127.0.0.1", token, []string{"Sec-Fetch-Site: cross-site", "Sec-Fetch-Mode: navigate", "Sec-Fetch-Dest: document"}, 0},
		{"a frame", here, "127.0.0.1", token, []string{"Sec-Fetch-Site: cross-site", "Sec-Fetch-Mode: navigate", "Sec-Fetch-Dest: iframe"}, http.StatusForbidden},
		{"another page's image", here, "127.0.0.1", token, []string{"Sec-Fetch-Site: cross-site", "Sec-Fetch-Mode: no-cors"}, http.StatusForbidden},
		{"another port of this machine", here, "127.0.0.1", token, []string{"Sec-Fetch-Site: same-site", "Sec-Fetch-Mode: cors"}, http.StatusForbidden},
	} {
		t.Run(test.name, func(t *testing.T) {
			r := request(http.MethodGet, "/ring", test.headers...)
			r.RemoteAddr, r.Host = test.remote, test.host
			got := 0
			if no := (&tokens{admin: test.token}).admit(r); no != nil {
				got = no.status
			}
			if got != test.want {
				t.Errorf("got %d, want %d", got, test.want)
			}
		})
	}
}

// TestEveryPathIsGuarded includes those that do not exist: whoever may not read learns nothing at all.
func TestEveryPathIsGuarded(t *testing.T) {
	s := newSetup(t, small(t))
	s.cfg.Pprof, s.cfg.MetricsToken = true, metricsToken
	server := s.server(t)
	paths := []string{"/nothing", "/debug/pprof/heap"}
	for path := range server.routes {
		paths = append(paths, path)
	}
	for path := range server.verbs {
		paths = append(paths, path)
	}
	for path := range server.orders {
		paths = append(paths, path)
	}
	for _, path := range paths {
		if path == healthPath || path == readyPath {
			continue
		}
		for _, method := range []string{http.MethodGet, http.MethodPost} {
			if code := fromAfar(server, method, path, metricsToken); (code == http.StatusForbidden) == (path == metricsPath) {
				t.Errorf("%s %s with the metrics token: %d", method, path, code)
			}
		}
		r := request(http.MethodGet, path)
		r.RemoteAddr = there
		w := answer(server, r)
		if w.Code != http.StatusUnauthorized || w.Header().Get("WWW-Authenticate") != `Bearer realm="ringside"` {
			t.Errorf("%s without the token: %d", path, w.Code)
		}
		r = request(http.MethodGet, path, "Authorization: Bearer "+token)
		r.RemoteAddr = there
		if w = answer(server, r); w.Code == http.StatusUnauthorized {
			t.Errorf("%s with the token: %d", path, w.Code)
		}
	}
}

const metricsToken = "scraper-token"

// fromAfar returns the status that another machine gets with a token, or with none if it is empty.
func fromAfar(h http.Handler, method, path, token string) int {
	r := request(method, path)
	if r.RemoteAddr = there; token != "" {
		r.Header.Set("Authorization", "Bearer "+token)
	}
	return answer(h, r).Code
}

func TestMetricsToken(t *testing.T) {
	for _, test := range []struct {
		name, admin, metrics, given string
		want                        int
	}{
		{"the metrics token", token, metricsToken, metricsToken, http.StatusOK},
		{"the admin token", token, metricsToken, token, http.StatusOK},
		{"no token", token, metricsToken, "", http.StatusUnauthorized},
		{"a wrong token", token, metricsToken, "other", http.StatusUnauthorized},
		{"the only token", "", metricsToken, metricsToken, http.StatusOK},
		{"not the only token", "", metricsToken, "", http.StatusUnauthorized},
		{"no metrics token is configured", token, "", " ", http.StatusUnauthorized},
	} {
		s := newSetup(t, small(t))
		s.cfg.Token, s.cfg.MetricsToken = test.admin, test.metrics
		if got := fromAfar(s.server(t), http.MethodGet, metricsPath, test.given); got != test.want {
			t.Errorf("%s: got %d, want %d", test.name, got, test.want)
		}
	}

	s := newSetup(t, small(t))
	s.cfg.MetricsToken = metricsToken
	w := post(s.server(t), "/caches/drain", `{"name":"c1"}`, "Authorization: Bearer "+metricsToken)
	if w.Code != http.StatusUnauthorized {
		t.Errorf("a change from this machine with the metrics token: %d %s", w.Code, w.Body)
	}
}

// I3: a probe without a token gets the status, and no reason.
func TestProbesNeedNoToken(t *testing.T) {
	const notReady, withReason = `{"error":"not ready"}`, `{"error":"not ready: shard s1 has not answered yet"}`
	for _, test := range []struct {
		method, path, remote, host, token string
		why                               error
		code                              int
		body                              string
	}{
		{"GET", healthPath, there, "10.0.0.9:6381", "", errStarting, 200, "ok"},
		{"GET", readyPath, there, "10.0.0.9:6381", "", nil, 200, "ready"},
		{"HEAD", readyPath, there, "ringside.svc", "", nil, 200, ""},
		{"GET", readyPath, there, "10.0.0.9:6381", "", errStarting, 503, notReady},
		{"GET", readyPath, there, "10.0.0.9:6381", metricsToken, errStarting, 503, notReady},
		{"GET", readyPath, here, "other.example", "", errStarting, 503, notReady},
		{"GET", readyPath, there, "10.0.0.9:6381", token, errStarting, 503, withReason},
		{"GET", readyPath, here, "127.0.0.1", "", errStarting, 503, withReason},
		{"POST", readyPath, there, "10.0.0.9:6381", "other", nil, 401, `{"error":"the token is wrong"}`},
	} {
		s := newSetup(t, small(t))
		s.cfg.MetricsToken, s.deps.Ready = metricsToken, func() error { return test.why }
		r := request(test.method, test.path)
		if r.RemoteAddr, r.Host = test.remote, test.host; test.token != "" {
			r.Header.Set("Authorization", "Bearer "+test.token)
		}
		if w := answer(s.server(t), r); w.Code != test.code || strings.TrimSpace(w.Body.String()) != test.body {
			t.Errorf("%+v: got %d %s", test, w.Code, w.Body)
		}
	}
}

func TestSetTokens(t *testing.T) {
	s := newSetup(t, small(t))
	s.cfg.MetricsToken = metricsToken
	server := s.server(t)
	var reload sync.WaitGroup // concurrent, for the race detector
	reload.Go(func() { server.SetTokens("new", "new-metrics") })
	fromAfar(server, http.MethodGet, "/members", token)
	reload.Wait()
	for _, test := range []struct {
		method, path, token string
		want                int
	}{
		{"GET", "/members", token, http.StatusUnauthorized},
		{"GET", "/members", "new", http.StatusOK},
		{"GET", metricsPath, metricsToken, http.StatusUnauthorized},
		{"GET", metricsPath, "new-metrics", http.StatusOK},
		{"POST", "/caches/drain", token, http.StatusUnauthorized},
		{"POST", "/caches/drain", "new", http.StatusBadRequest}, // admitted, and the body is missing
	} {
		if got := fromAfar(server, test.method, test.path, test.token); got != test.want {
			t.Errorf("%+v: got %d", test, got)
		}
	}
}

// receivedAt gives a request the local address of its connection, as http.Server does.
func receivedAt(local string, r *http.Request) *http.Request {
	addr := net.TCPAddrFromAddrPort(netip.MustParseAddrPort(local))
	return r.WithContext(context.WithValue(r.Context(), http.LocalAddrContextKey, addr))
}

func TestAConnectionThatAMeshForwardsNeedsTheToken(t *testing.T) {
	guard := &tokens{admin: token}
	for remote, local := range map[string]string{"127.0.0.6:5000": "10.0.0.9:6381", "[::1]:5000": "[fd00::9]:6381"} {
		r := receivedAt(local, request(http.MethodGet, "/statements"))
		r.RemoteAddr = remote
		if no := guard.admit(r); no == nil || no.status != http.StatusUnauthorized {
			t.Errorf("from %s to %s without the token: %+v", remote, local, no)
		}
		r.Header.Set("Authorization", "Bearer "+token)
		if no := guard.admit(r); no != nil {
			t.Errorf("from %s to %s with the token: %+v", remote, local, no)
		}
	}
}
