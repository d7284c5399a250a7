package admin

import (
	"bytes"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"embed"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"html/template"
	"io/fs"
	"net/http"
	"strings"
	"time"

	"ringside/sidecar/topology"
)

// The page is one file as it is sent: its styles and its program are put into it, and the Content-Security-Policy names their hashes, so
// that nothing else on it can run.
//
//go:embed web
var web embed.FS

// hotKeysOnPage is how many hot keys of each kind the page shows.
const hotKeysOnPage = 5

// pageWaits is how long the page waits for figures from other machines. After that it shows the last ones.
const pageWaits = 300 * time.Millisecond

// pollWaits is how long a poll of the first line waits for other machines, so that one that hangs does not slow the
// polls down. An answer that comes later is in the next poll.
const pollWaits = 600 * time.Millisecond

type page struct {
	template *template.Template
	style    template.CSS
	script   template.JS
	policy   string // Content-Security-Policy
	build    string // of the page as a whole: one that is open looks whether it is still the same
}

func newPage() (*page, error) {
	t, err := template.New("page").Funcs(formats).ParseFS(web, "web/*.gohtml")
	if err != nil {
		return nil, fmt.Errorf("page: %w", err)
	}
	style, err := web.ReadFile("web/page.css")
	if err != nil {
		return nil, fmt.Errorf("page: %w", err)
	}
	// One after the other: the first define what page.js uses.
	var script []byte
	for _, name := range []string{"web/draw.js", "web/chart.js", "web/history.js", "web/verdict.js", "web/page.js"} {
		part, err := web.ReadFile(name)
		if err != nil {
			return nil, fmt.Errorf("page: %w", err)
		}
		script = append(script, part...)
	}
	build, err := buildOf(web)
	if err != nil {
		return nil, fmt.Errorf("page: %w", err)
	}
	policy := []string{
		"default-src 'none'", "style-src " + hashSource(style), "script-src " + hashSource(script), "connect-src 'self'", "img-src data:",
		"form-action 'self'", "base-uri 'none'", "frame-ancestors 'none'",
	}
	return &page{template: t, style: template.CSS(style), script: template.JS(script), policy: strings.Join(policy, "; "), build: build}, nil
}

// buildOf is a digest of all files of the page.
func buildOf(files fs.FS) (string, error) {
	names, err := fs.Glob(files, "web/*")
	if err != nil {
		return "", err
	}
	sum := sha256.New()
	for _, name := range names {
		content, err := fs.ReadFile(files, name)
		if err != nil {
			return "", err
		}
		sum.Write(content)
	}
	return hex.EncodeToString(sum.Sum(nil)[:6]), nil
}

// hashSource is how a Content-Security-Policy names an inline text.
func hashSource(text []byte) string {
	sum := sha256.Sum256(text)
	return "'sha256-" + base64.StdEncoding.EncodeToString(sum[:]) + "'"
}

// pageData is what the templates see.
type pageData struct {
	*view     // nil: there is no topology yet
	Name      string
	Verdict   verdict
	Unreached verdict
	Style     template.CSS
	Script    template.JS
	Build     string
}

// servePage is /ring for people. Its script asks for the same page again and again and takes over what has changed, so
// everything on it is rendered here, and it can be read without the script as well. With ?key= it also shows where
// that key lives, and with ?change=&fleet=&name=&weight= what such a change would move. With ?part=status it is only
// the first line and the problems.
func (s *Server) servePage(w http.ResponseWriter, r *http.Request) {
	name := s.deps.Name
	data := pageData{
		Name: name, Verdict: startingVerdict(name), Unreached: unreachedVerdict(name),
		Style: s.page.style, Script: s.page.script, Build: s.page.build,
	}
	t, onlyStatus := s.deps.Topology.Current(), r.URL.Query().Get("part") == "status"
	var out bytes.Buffer
	var err error
	switch {
	case onlyStatus:
		if t != nil {
			ctx, cancel := context.WithTimeout(r.Context(), pollWaits)
			defer cancel()
			data.Verdict = newVerdict(name, s.pageStatus(ctx))
		}
		err = s.page.template.ExecuteTemplate(&out, "verdict", data.Verdict)
	case t == nil:
		err = s.page.template.ExecuteTemplate(&out, "starting.gohtml", data)
	default:
		data.view, data.Verdict = s.observe(r, t)
		err = s.page.template.ExecuteTemplate(&out, "ring.gohtml", data)
	}
	if err != nil {
		s.log.Error("the ring page cannot be rendered", "error", err)
		writeError(w, r, http.StatusInternalServerError, "the page could not be made: the sidecar's log says why")
		return
	}
	w.Header().Set("Content-Security-Policy", s.page.policy)
	if t == nil {
		w.Header().Set("Retry-After", "1")
		send(w, r, http.StatusServiceUnavailable, typeHTML, out.Bytes())
		return
	}
	newDocument(typeHTML, out.Bytes(), gzip.BestSpeed).write(w, r)
}

// pageStatus is the status of the cluster. A server that was given none has no problem to show.
func (s *Server) pageStatus(ctx context.Context) Status {
	if s.deps.Status == nil {
		return NewStatus(nil, nil)
	}
	return s.deps.Status(ctx)
}

// observe gathers what the page shows.
func (s *Server) observe(r *http.Request, t *topology.Topology) (*view, verdict) {
	// The questions to other machines run side by side, so that the waits for a machine that hangs do not add up.
	ctx := r.Context()
	brief, cancel := context.WithTimeout(ctx, pageWaits)
	defer cancel()
	s.figures.start(ctx)
	s.statements.page.start(ctx)
	s.moves.start(ctx)
	s.balancer.start(ctx)
	read := readings{status: s.pageStatus(ctx)}
	if figures, recent, _ := s.figures.get(brief); recent {
		read.figures = &figures
	}
	parts, partsErr := s.watchedMoves(brief)

	progress := s.deps.Progress()
	read.probes, read.pools, read.invalidation = progress.Servers, s.deps.Pools(), s.deps.Invalidation().Shards
	read.usage = s.cacheUsage()
	v := newView(t, s.deps.Members(), s.deps.Ready())
	read.addTo(v)
	v.Failing = failingKeys(t, progress.Handovers, read.status.Problems, s.deps.Name)
	v.SQL = s.sqlEndpoint()
	v.Statements, _, _ = s.statements.page.get(brief) // the last answer, if any, stands in for a late one
	if len(t.Shards) > 0 {
		v.Balancer = newBalancerView(s.balancer.get(brief))
	}
	answer, _ := s.rings.documents(t)
	v.Version, v.RingTag, v.Keyspaces = s.deps.Version, answer.etag, s.deps.Keyspaces.Keyspaces()
	v.Change, v.Moving, v.Hot = progress.Summary, newMoving(progress, parts, partsErr), s.deps.HotKeys(hotKeysOnPage)
	query := r.URL.Query()
	if query.Has("key") {
		v.Lookup = lookUp(t, s.deps.Keyspaces, query)
	}
	v.Proposal = s.proposal(ctx, t, query)
	return v, newVerdict(s.deps.Name, read.status)
}
