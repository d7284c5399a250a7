package compat

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"ringside/internal/localcluster"
)

// request asks a sidecar's admin address. It follows no redirect.
func request(s *localcluster.Sidecar, method, path, token, body string) (status int, answer []byte, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), waitLimit)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, method, "http://"+s.Admin+path, strings.NewReader(body))
	if err != nil {
		return 0, nil, err
	}
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
		req.Header.Set("Content-Type", "application/json")
	}
	res, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		return 0, nil, err
	}
	answer, err = io.ReadAll(res.Body)
	return res.StatusCode, answer, errors.Join(err, res.Body.Close())
}

// get returns the answer of a route, once that is a success.
func get(t *testing.T, s *localcluster.Sidecar, path string) (answer []byte) {
	t.Helper()
	eventually(t, func() (err error) {
		var status int
		if status, answer, err = request(s, http.MethodGet, path, "", ""); err == nil && status != http.StatusOK {
			err = fmt.Errorf("%s%s: %d %s", s.Name, path, status, answer)
		}
		return err
	})
	return answer
}

func decode[T any](t *testing.T, text []byte) (value T) {
	t.Helper()
	if err := json.Unmarshal(text, &value); err != nil {
		t.Fatalf("%v: %.300s", err, text)
	}
	return value
}

// member is a line of /members.
type member struct{ Name, State, Version, Digest string }

// memberOf returns what a sidecar says of another one; the zero value if it does not know that one.
func memberOf(t *testing.T, s *localcluster.Sidecar, name string) member {
	t.Helper()
	all := decode[struct{ Members []member }](t, get(t, s, "/members")).Members
	if i := slices.IndexFunc(all, func(m member) bool { return m.Name == name }); i >= 0 {
		return all[i]
	}
	return member{}
}

// progress is the answer of /changes.
type progress struct {
	Changing bool
	Summary  string
	Servers  []struct{ Name, State string }
	Lost     []struct{ From string }
}

// ring lists the cache servers, such as "c1=draining c2=active".
func (p progress) ring() string {
	var states []string
	for _, server := range p.Servers {
		states = append(states, server.Name+"="+server.State)
	}
	return strings.Join(states, " ")
}

func progressOf(t *testing.T, s *localcluster.Sidecar) progress {
	t.Helper()
	return decode[progress](t, get(t, s, "/changes"))
}

// settle waits until the sidecars see each other alive, have one topology, and carry out no change.
func settle(t *testing.T, sidecars ...*localcluster.Sidecar) {
	t.Helper()
	eventually(t, func() error {
		digest := memberOf(t, sidecars[0], sidecars[0].Name).Digest
		for _, s := range sidecars {
			if p := progressOf(t, s); p.Changing {
				return fmt.Errorf("%s carries out a change: %s", s.Name, p.Summary)
			}
			for _, other := range sidecars {
				if m := memberOf(t, s, other.Name); m.State != "alive" || m.Digest != digest {
					return fmt.Errorf("%s sees %s as %+v, want alive with digest %s", s.Name, other.Name, m, digest)
				}
			}
		}
		return nil
	})
}

// wantRing fails unless each sidecar has the cache servers in these states, and knows of no lost keys.
func wantRing(t *testing.T, states string, sidecars ...*localcluster.Sidecar) {
	t.Helper()
	for _, s := range sidecars {
		if p := progressOf(t, s); p.ring() != states || len(p.Lost) > 0 {
			t.Fatalf("%s has the servers %s and the losses %v, want %s and none", s.Name, p.ring(), p.Lost, states)
		}
	}
}
