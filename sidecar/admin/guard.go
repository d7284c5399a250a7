package admin

import (
	"crypto/sha256"
	"crypto/subtle"
	"net"
	"net/http"
	"net/netip"
	"strings"
)

// refusal is why a request is not answered.
type refusal struct {
	status int
	reason string
}

// tokens are the secrets of the admin port. An empty one opens nothing.
type tokens struct{ admin, metrics string }

// admit decides which requests may read. The admin token opens every path and the metrics token /metrics, from
// anywhere and by any name, since no web page knows them. Any other request must come from this machine, straight from
// the program that made it, and not from a foreign web page: neither openly (Sec-Fetch-Site) nor under a name that
// was bound to 127.0.0.1 for the purpose (Host).
func (t *tokens) admit(r *http.Request) *refusal {
	given, hasToken := bearer(r.Header.Get("Authorization"))
	carries := func(token string) bool { return token != "" && hasToken && sameToken(given, token) }
	scrape := r.URL.Path == metricsPath
	switch {
	case carries(t.admin), scrape && carries(t.metrics):
		return nil
	case !overLoopback(r) || forwarded(r.Header):
		switch {
		case carries(t.metrics):
			return &refusal{http.StatusForbidden, "admin.metrics_token opens only " + metricsPath}
		case t.admin == "" && (!scrape || t.metrics == ""):
			return &refusal{http.StatusForbidden, "no admin.token is configured, so only this machine may read: connect to the loopback address"}
		case !hasToken:
			return &refusal{http.StatusUnauthorized, "requests from beyond this machine need the token (Authorization: Bearer TOKEN)"}
		}
		return &refusal{http.StatusUnauthorized, "the token is wrong"}
	case !nameable(r.Host):
		return &refusal{http.StatusMisdirectedRequest, "the Host header must be an IP address or localhost, unless the request carries the token"}
	case madeElsewhere(r.Header):
		return &refusal{http.StatusForbidden, "other web pages may not read this: open it by its address"}
	}
	return nil
}

// isProbe reports whether r asks for liveness or readiness. The kubelet and load balancers do so without a token.
func isProbe(r *http.Request) bool {
	return (r.Method == http.MethodGet || r.Method == http.MethodHead) &&
		(r.URL.Path == healthPath || r.URL.Path == readyPath)
}

// bearer takes the token out of an Authorization header.
func bearer(header string) (token string, ok bool) {
	scheme, token, ok := strings.Cut(header, " ")
	if !ok || !strings.EqualFold(scheme, "Bearer") {
		return "", false
	}
	return strings.TrimSpace(token), true
}

// sameToken takes the same time wherever the two differ, and whatever their lengths.
func sameToken(a, b string) bool {
	x, y := sha256.Sum256([]byte(a)), sha256.Sum256([]byte(b))
	return subtle.ConstantTimeCompare(x[:], y[:]) == 1
}

// overLoopback reports whether both ends of a request's connection are loopback addresses. The peer alone does not
// tell: a service mesh forwards the connections of other machines from 127.0.0.6 to the pod's own address.
func overLoopback(r *http.Request) bool {
	local, ok := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
	if ok && !loopback(local.String()) { // http.Server always gives it
		return false
	}
	return loopback(r.RemoteAddr)
}

// loopback reports whether addr, an IP:port, is an address of this machine that no other can use.
func loopback(addr string) bool {
	a, err := netip.ParseAddrPort(addr)
	return err == nil && a.Addr().Unmap().IsLoopback()
}

// forwarded reports whether a proxy on this machine passes on somebody else's request.
func forwarded(h http.Header) bool {
	return h.Get("Forwarded") != "" || h.Get("X-Forwarded-For") != "" || h.Get("X-Real-Ip") != ""
}

// nameable reports whether a Host header cannot be the name of somebody's own that resolves to this machine.
func nameable(host string) bool {
	if h, _, err := net.SplitHostPort(host); err == nil {
		host = h
	} else {
		host = strings.TrimSuffix(strings.TrimPrefix(host, "["), "]")
	}
	if strings.EqualFold(strings.TrimSuffix(host, "."), "localhost") {
		return true
	}
	_, err := netip.ParseAddr(host)
	return err == nil
}

// madeElsewhere reports whether a browser says that a page from elsewhere made the request. Following a link to this place is fine.
func madeElsewhere(h http.Header) bool {
	switch h.Get("Sec-Fetch-Site") {
	case "", "same-origin", "none":
		return false
	}
	return h.Get("Sec-Fetch-Mode") != "navigate" || h.Get("Sec-Fetch-Dest") != "document"
}
