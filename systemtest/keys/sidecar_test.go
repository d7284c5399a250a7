package keys

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"ringside/internal/childproc"
)

const token = "a-token-for-these-tests"

// A sidecar is one process of the program.
type sidecar struct {
	t                    *testing.T
	name, dir            string
	redis, admin, gossip string // host:port
	process              *childproc.Process
	client               *redis.Client
}

// startSidecar returns when the sidecar serves. shared is the part of the configuration that all sidecars have, and
// seed the gossip address of another one, or empty.
func startSidecar(t *testing.T, binary, name, shared, seed string) *sidecar {
	t.Helper()
	s := &sidecar{t: t, name: name, dir: t.TempDir()}
	// Another process may take a free port before the sidecar binds it.
	for tries := 1; !s.launch(binary, shared, seed); tries++ {
		if tries == 5 || !strings.Contains(s.process.Output(), "address already in use") {
			t.Fatalf("sidecar %s has ended: %v", name, s.process.Err())
		}
	}
	s.client = connect(t, s.redis)
	t.Cleanup(func() {
		if strings.Contains(s.log(), "panic:") {
			t.Errorf("%s has logged a panic", name)
		}
		if t.Failed() {
			t.Logf("the log of %s:\n%s", name, s.log())
		}
	})
	return s
}

// launch reports whether the process has become ready; if not, it has ended.
func (s *sidecar) launch(binary, shared, seed string) bool {
	s.t.Helper()
	s.redis, s.admin, s.gossip = "", "", ""
	for _, addr := range []*string{&s.redis, &s.admin, &s.gossip} {
		for *addr == "" {
			port, err := childproc.FreePort()
			must(s.t, err)
			if free := "127.0.0.1:" + strconv.Itoa(port); free != s.redis && free != s.admin {
				*addr = free
			}
		}
	}
	if seed != "" {
		seed = strconv.Quote(seed)
	}
	config := filepath.Join(s.dir, "ringside.yaml")
	must(s.t, os.WriteFile(config, fmt.Appendf(nil, `name: %s
data_dir: %q
redis: { listen: %q }
admin: { listen: %q, token: %s }
gossip: { listen: %q, join: [%s] }
%s`, s.name, filepath.Join(s.dir, "state"), s.redis, s.admin, token, s.gossip, seed, shared), 0o600))
	log, err := os.Create(filepath.Join(s.dir, "log"))
	must(s.t, err)
	process, err := childproc.Start(childproc.Options{Path: binary, Args: []string{"serve", "-c", config}, Log: log})
	must(s.t, err)
	s.t.Cleanup(func() { must(s.t, errors.Join(process.Kill(), log.Close())) })
	s.process = process
	await(s.t, s.name+" is ready", func() bool {
		_, err := s.get("/readyz")
		return err == nil || !process.Running()
	})
	return process.Running()
}

func (s *sidecar) log() string {
	s.t.Helper()
	text, err := os.ReadFile(filepath.Join(s.dir, "log"))
	must(s.t, err)
	return string(text)
}

func (s *sidecar) get(path string) ([]byte, error) {
	client := http.Client{Timeout: waitLimit, Transport: &http.Transport{DisableKeepAlives: true}}
	answer, err := client.Get("http://" + s.admin + path)
	if err != nil {
		return nil, err
	}
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	if err == nil && answer.StatusCode != http.StatusOK {
		err = fmt.Errorf("GET %s: %s: %s", path, answer.Status, body)
	}
	return body, err
}

// metric returns the value of a series, named with its labels as /metrics prints it.
func (s *sidecar) metric(series string) int {
	s.t.Helper()
	body, err := s.get("/metrics")
	must(s.t, err)
	_, rest, _ := strings.Cut(string(body), "\n"+series+" ")
	text, _, _ := strings.Cut(rest, "\n")
	value, err := strconv.ParseFloat(text, 64)
	if err != nil {
		s.t.Fatalf("%s has no metric %s", s.name, series)
	}
	return int(value)
}

// changes is what the tests read of /changes.
type changes struct {
	Epoch     int  `json:"epoch"`
	Changing  bool `json:"changing"`
	Handovers []struct {
		From string `json:"from"`
		Step string `json:"step"`
		Done bool   `json:"done"`
	} `json:"handovers"`
	Servers []serverState `json:"servers"`
	Lost    []struct {
		From string `json:"from"`
	} `json:"lost"`
}

type serverState struct {
	Name       string `json:"name"`
	State      string `json:"state"`
	Well       bool   `json:"well"`
	Weight     int    `json:"weight"`
	Strays     int    `json:"keys_stray"`
	StrayNames string `json:"stray_names"`
}

func (s *sidecar) changes() changes {
	s.t.Helper()
	body, err := s.get("/changes")
	must(s.t, err)
	var c changes
	must(s.t, json.Unmarshal(body, &c))
	return c
}

// server returns how a server is; its State is "gone" if the ring does not have it.
func (c changes) server(name string) serverState {
	for _, s := range c.Servers {
		if s.Name == name {
			return s
		}
	}
	return serverState{Name: name, State: "gone"}
}

// hasSwitched reports whether the new owners serve the keys of a source.
func (c changes) hasSwitched(from string) bool {
	for _, h := range c.Handovers {
		if h.From == from {
			return h.Step == "handed"
		}
	}
	return false
}

// ring shows the servers in one line, such as "c1 active 1, c2 draining 1".
func (c changes) ring() string {
	var parts []string
	for _, s := range c.Servers {
		parts = append(parts, fmt.Sprintf("%s %s %d", s.Name, s.State, s.Weight))
	}
	return strings.Join(parts, ", ")
}
