package databases

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"ringside/sidecar/topology"
)

// Choose returns the server for database n, which has none in t. target is the server that an operator wants it on,
// or "". The error is a *topology.Refusal if asking again will not help.
//
// An operator's word settles what the survey leaves open. It does not hide the keys of a database that is on one
// server: that server is chosen, and the database is then moved.
func (s Survey) Choose(t *topology.Topology, n int, target string) (string, error) {
	if err := s.unanswered(t, n); err != nil && target == "" {
		return "", err
	}
	holders, givenUp := s.WithKeys(n), t.DatabaseGivenUp(n)
	cure := fmt.Sprintf("name the one whose keys count with `ringside database move %d --to SERVER`", n)
	var server string
	switch {
	case len(holders) == 0 || slices.Contains(holders, cmp.Or(target, t.WantedFor(n))):
		server = cmp.Or(target, t.ServerFor(n, s.Offers()))
	case givenUp && target != "":
		server = target
	case givenUp:
		return "", topology.Refusef("database %d was given up, and the keys that %s has in it may be outdated or only a "+
			"part, but also the only copy that is left: %s, or save and delete them there", n, strings.Join(holders, ", "), cure)
	case len(holders) == 1:
		server = holders[0]
	default:
		return "", topology.Refusef("database %d has keys on several cache servers (%s), and must live on one: %s",
			n, strings.Join(holders, ", "), cure)
	}
	const allow = "raise the server's setting `databases`, or allow SELECT in its ACL"
	switch offer := s[server]; {
	case server == "":
		return "", topology.Refusef("no active cache server has a database %d: %s", n, allow)
	case offer.Err != nil:
		return "", fmt.Errorf("cache server %s cannot be asked for database %d: %w", server, n, offer.Err)
	case offer.Databases <= n:
		return "", topology.Refusef("cache server %s refuses SELECT %d: %s", server, n, allow)
	}
	return server, nil
}

// Elsewhere returns, by number, the server of each whole database that has no keys where t has it, and has some on
// exactly one other server. A topology that is lost has probably moved it there.
func (s Survey) Elsewhere(t *topology.Topology) map[int]string {
	found := map[int]string{}
	for _, r := range s.Report(t)[1:] {
		holders := s.WithKeys(r.Number)
		if r.State == Whole && s[r.Server].Err == nil && len(holders) == 1 && holders[0] != r.Server {
			found[r.Number] = holders[0]
		}
	}
	return found
}

// unanswered returns an error if a server that may have keys in database n could not be asked. A server that was added
// and has never joined is not part of the cluster yet.
func (s Survey) unanswered(t *topology.Topology, n int) error {
	for _, c := range t.Caches {
		if err := s[c.Name].Err; err != nil && (c.State != topology.Joining || c.Gen > 0) {
			return fmt.Errorf("database %d has no server yet, and cache server %s, which may have its keys, cannot be "+
				"asked (%w): bring it back, or choose with `ringside database move %[1]d --to SERVER`, which "+
				"leaves any such keys unread", n, c.Name, err)
		}
	}
	return nil
}
