package compat

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// request is for what Sidecar.Page does not do: it posts, returns the status, and follows no redirect.
func request(s *rig.Sidecar, method, path, token, body string) (status int, answer string, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), rig.Limit)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, method, "http://"+s.Admin+path, strings.NewReader(body))
	if err != nil {
		return 0, "", err
	}
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
		req.Header.Set("Content-Type", "application/json")
	}
	res, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		return 0, "", err
	}
	text, err := io.ReadAll(res.Body)
	return res.StatusCode, string(text), errors.Join(err, res.Body.Close())
}

// member is a line of /members.
type member struct{ Name, State, Version, Digest string }

// memberOf returns what a sidecar says of another one; the zero value if it does not know that one.
func memberOf(t *testing.T, s *rig.Sidecar, name string) member {
	t.Helper()
	all := rig.Decode[struct{ Members []member }](t, s.Page("/members")).Members
	if i := slices.IndexFunc(all, func(m member) bool { return m.Name == name }); i >= 0 {
		return all[i]
	}
	return member{}
}

// progress is the answer of /changes.
type progress struct {
	Changing bool
	Summary  string
	Servers  []struct {
		Name, State string
		Well        bool
	}
	Shards []struct{ Epoch, Down int }
	Lost   []struct{ From string }
}

// ring lists the cache servers, such as "c1=draining c2=active".
func (p progress) ring() string {
	var states []string
	for _, server := range p.Servers {
		states = append(states, server.Name+"="+server.State)
	}
	return strings.Join(states, " ")
}

func progressOf(t *testing.T, s *rig.Sidecar) progress {
	t.Helper()
	return rig.Decode[progress](t, s.Page("/changes"))
}

// settle waits until the sidecars see each other alive, have one topology, and carry out no change.
func settle(t *testing.T, sidecars ...*rig.Sidecar) {
	t.Helper()
	rig.Eventually(t, func() error {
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
func wantRing(t *testing.T, states string, sidecars ...*rig.Sidecar) {
	t.Helper()
	for _, s := range sidecars {
		if p := progressOf(t, s); p.ring() != states || len(p.Lost) > 0 {
			t.Fatalf("%s has the servers %s and the losses %v, want %s and none", s.Name, p.ring(), p.Lost, states)
		}
	}
}

// awaitServers waits until a sidecar has heard from all servers. A release says that it is ready before that.
func awaitServers(t *testing.T, s *rig.Sidecar) {
	t.Helper()
	rig.Eventually(t, func() error {
		p, heard := progressOf(t, s), true
		for _, server := range p.Servers {
			heard = heard && server.Well
		}
		for _, shard := range p.Shards {
			heard = heard && shard.Epoch > 0 && shard.Down == 0
		}
		if !heard {
			return fmt.Errorf("%s has not heard from all servers: %+v", s.Name, p)
		}
		return nil
	})
}
