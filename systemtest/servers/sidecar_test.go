package servers

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"ringside/internal/childproc"
)

const token = "a-token-for-these-tests"

// A sidecar is one process of the program, or the place of one. As an endpoint it is what applications connect to.
type sidecar struct {
	endpoint
	cluster       *cluster
	name          string
	admin, gossip string
	dir           string
	proc          *childproc.Process
}

// add describes a further sidecar, with an empty data_dir. It does not start it.
func (c *cluster) add() *sidecar {
	r := c.r
	r.Helper()
	s := &sidecar{
		endpoint: endpoint{r, loopback(r.freePort())}, cluster: c, name: c.prefix + strconv.Itoa(len(c.sidecars)+1),
		admin: loopback(r.freePort()), gossip: loopback(r.freePort()), dir: r.TempDir(),
	}
	c.sidecars = append(c.sidecars, s)
	return s
}

// config has all other sidecars of the cluster as seeds.
func (s *sidecar) config() string {
	var seeds []string
	for _, other := range s.cluster.sidecars {
		if other != s {
			seeds = append(seeds, strconv.Quote(other.gossip))
		}
	}
	gossip := fmt.Sprintf("listen: %q, join: [%s]", s.gossip, strings.Join(seeds, ", "))
	if s.cluster.label != "" {
		gossip += ", cluster: " + s.cluster.label
	}
	return fmt.Sprintf("name: %s\ndata_dir: %q\nredis: { listen: %q }\nadmin: { listen: %q, token: %s }\n",
		s.name, filepath.Join(s.dir, "state"), s.addr, s.admin, token) + "gossip: { " + gossip + " }\n" + s.cluster.yaml()
}

// launch starts the process with the cluster's present plan. It does not wait: the sidecar may never become ready.
func (s *sidecar) launch() {
	s.r.Helper()
	file := filepath.Join(s.dir, "ringside.yaml")
	s.r.must(os.WriteFile(file, []byte(s.config()), 0o600))
	args := []string{"serve", "-c", file}
	proc, err := childproc.Start(childproc.Options{Path: binary, Args: args, Log: s.r.log.writer(s.name)})
	s.r.must(err)
	s.proc = proc
	s.r.Cleanup(func() {
		if err := proc.Kill(); err != nil {
			s.r.Error(err)
		}
	})
}

func (s *sidecar) awaitReady() {
	s.r.Helper()
	s.r.eventually(func() error {
		if !s.proc.Running() {
			s.r.Fatalf("%s has ended: %v", s.name, s.proc.Err())
		}
		_, err := s.get("/readyz")
		return err
	})
}

func (s *sidecar) start() *sidecar {
	s.r.Helper()
	s.launch()
	s.awaitReady()
	return s
}

// wantNoStart launches the sidecar, and fails unless it ends with an error that has all the parts.
func (s *sidecar) wantNoStart(parts ...string) {
	s.r.Helper()
	s.launch()
	s.r.eventually(func() error {
		if s.proc.Running() {
			return fmt.Errorf("%s runs", s.name)
		}
		return nil
	})
	if err := s.proc.Err(); err == nil || !containsAll(s.proc.Output(), parts...) {
		s.r.Fatalf("%s has ended with %v, want an error with %q", s.name, err, parts)
	}
}

func (s *sidecar) stop() {
	s.r.Helper()
	s.r.must(s.proc.Stop(syscall.SIGTERM, waitLimit))
}

// get asks the admin address. Waits use it, since a process for each question would slow the other tests down.
func (s *sidecar) get(path string) ([]byte, error) {
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: waitLimit}
	res, err := client.Get("http://" + s.admin + path)
	if err != nil {
		return nil, err
	}
	body, err := io.ReadAll(res.Body)
	if res.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s%s: %d %s", s.name, path, res.StatusCode, body)
	}
	return body, errors.Join(err, res.Body.Close())
}

// progress is the answer of /changes.
type progress struct {
	Cluster  string
	Epoch    uint64
	Changing bool
	Summary  string
	Servers  []serverProgress
	Problems []string
}

type serverProgress struct {
	Name, State, Fault string
	Well               bool
	Votes              []string
}

// server returns the zero value for a name that the cluster does not have.
func (p progress) server(name string) serverProgress {
	if i := slices.IndexFunc(p.Servers, func(s serverProgress) bool { return s.Name == name }); i >= 0 {
		return p.Servers[i]
	}
	return serverProgress{}
}

func (s *sidecar) progress() (p progress, err error) {
	body, err := s.get("/changes")
	if err == nil {
		err = json.Unmarshal(body, &p)
	}
	return p, err
}

// awaitMetric waits until /metrics has a line.
func (s *sidecar) awaitMetric(line string) {
	s.r.Helper()
	s.r.eventually(func() error {
		body, err := s.get("/metrics")
		if err == nil && !strings.Contains(string(body), "\n"+line+"\n") {
			err = fmt.Errorf("the metrics of %s do not have %s", s.name, line)
		}
		return err
	})
}
