package rig

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"ringside/internal/local/localcluster"
)

// A Sidecar is one sidecar, or the place of one, with the clients that a test needs for it. Any goroutine may call the
// methods that cannot fail the test: Try, Run, Begin, TryPage and Printed.
type Sidecar struct {
	*localcluster.Sidecar
	*RedisClient

	cluster *Cluster
}

func newSidecar(c *Cluster, process *localcluster.Sidecar) *Sidecar {
	return &Sidecar{Sidecar: process, RedisClient: DialRedis(c.t, process.Redis, 0), cluster: c}
}

// MustStart returns when the sidecar is ready.
func (s *Sidecar) MustStart() *Sidecar {
	s.t.Helper()
	Must(s.t, s.Start(s.t.Context()))
	return s
}

// MustStop ends the sidecar gracefully. It keeps its data_dir and its ports for the next start.
func (s *Sidecar) MustStop() {
	s.t.Helper()
	Must(s.t, s.Stop())
}

// Printed is all that the sidecar has logged since its first start.
func (s *Sidecar) Printed() string { return s.cluster.Log.Of(s.Name) }

// Begin starts a command of the sidecar's program against it, as an operator with the token does.
func (s *Sidecar) Begin(args ...string) (wait func() Result) {
	args = slices.Concat([]string{s.Binary}, args, []string{"--admin", s.Admin, "--timeout", "1m"})
	return Command{Env: []string{"RINGSIDE_TOKEN=" + s.cluster.Token}}.Begin(s.t, args...)
}

// Run is Begin, and waits for the end.
func (s *Sidecar) Run(args ...string) Result { return s.Begin(args...)() }

// MustRun returns the standard output of a command that has to succeed.
func (s *Sidecar) MustRun(args ...string) string {
	s.t.Helper()
	return s.Run(args...).Succeeds().Stdout
}

// TryPage returns the body of a page of the admin address, as JSON if it has that form. A status other than 200 gives
// the body and an error. Waits should prefer it to Run, which starts a process each time.
func (s *Sidecar) TryPage(path string) (string, error) {
	request, err := http.NewRequest(http.MethodGet, "http://"+s.Admin+path, nil)
	if err != nil {
		return "", err
	}
	request.Close = true
	request.Header.Set("Accept", "application/json")
	request.Header.Set("Accept-Encoding", "identity")
	response, err := (&http.Client{Timeout: Limit}).Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s of %s: %s: %s", path, s.Name, response.Status, body)
	}
	return string(body), err
}

// Page is TryPage for a page that has to be there.
func (s *Sidecar) Page(path string) string {
	s.t.Helper()
	body, err := s.TryPage(path)
	Must(s.t, err)
	return body
}

// Metric sums the series of a metric that have all the labels, each written as name="value". It returns 0 for none.
func (s *Sidecar) Metric(name string, labels ...string) (sum float64) {
	s.t.Helper()
	for line := range strings.Lines(s.Page("/metrics")) {
		rest, ok := strings.CutPrefix(line, name)
		if ok && (rest[0] == ' ' || rest[0] == '{') && ContainsAll(rest, labels...) {
			value, err := strconv.ParseFloat(strings.TrimSpace(rest[strings.LastIndexByte(rest, ' '):]), 64)
			Must(s.t, err)
			sum += value
		}
	}
	return sum
}
