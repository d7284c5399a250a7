package admin

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"ringside/internal/each"
	"ringside/ring"
	"ringside/sidecar/topology"
)

const databasesPath = "/databases"

// DatabaseState is how a database stands in the topology.
type DatabaseState string

// The states of a database.
const (
	DatabaseSpread DatabaseState = "spread" // over the ring; only database 0
	DatabaseWhole  DatabaseState = "whole"
	DatabaseMoving DatabaseState = "moving"
	DatabaseUnused DatabaseState = "unused" // it has no server yet
)

// Database says where a database is.
type Database struct {
	Number int           `json:"number"`
	State  DatabaseState `json:"state"`
	// Server has the whole database, or is about to get it. From is its former server while it moves. For database 0
	// either is empty where it stands for the ring.
	Server string `json:"server"`
	From   string `json:"from,omitempty"`
}

// DatabaseIn returns where database n is in t.
func DatabaseIn(t *topology.Topology, n int) Database {
	d := Database{Number: n, State: DatabaseUnused}
	if i := t.DatabaseOf(n); i != ring.None {
		d.State, d.Server = DatabaseWhole, t.Caches[i].Name
	} else if n == 0 {
		d.State = DatabaseSpread
	}
	if from, moving := t.DatabaseMove(n); moving {
		d.State, d.From = DatabaseMoving, from
	}
	return d
}

// WholeDatabases returns the databases of t that are whole or moving, in the order of their numbers.
func WholeDatabases(t *topology.Topology) []Database {
	var all []Database
	for n := range topology.Databases {
		if d := DatabaseIn(t, n); d.State == DatabaseWhole || d.State == DatabaseMoving {
			all = append(all, d)
		}
	}
	return all
}

// Place says in words where the database is, such as "c1", or "from c1 to c2" while it moves.
func (d Database) Place() string {
	const spread = "the ring"
	switch d.State {
	case DatabaseMoving:
		return fmt.Sprintf("from %s to %s", cmp.Or(d.From, spread), cmp.Or(d.Server, spread))
	case DatabaseSpread:
		return spread
	}
	return d.Server
}

// String says in a sentence where the database is.
func (d Database) String() string {
	switch d.State {
	case DatabaseMoving:
		return fmt.Sprintf("database %d moves %s", d.Number, d.Place())
	case DatabaseSpread:
		return fmt.Sprintf("database %d is spread over the ring", d.Number)
	case DatabaseWhole:
		return fmt.Sprintf("database %d is on %s", d.Number, d.Server)
	}
	return fmt.Sprintf("database %d has no server", d.Number)
}

// WayOut returns the commands for an operator who cannot mend what has stopped a hand-over.
func (p *Progress) WayOut(h HandoverProgress) string {
	var numbers []int
	for _, d := range p.Databases {
		if d.State == DatabaseMoving && d.Server != "" && (d.From == h.From || d.From == "") {
			numbers = append(numbers, d.Number)
		}
	}
	if len(numbers) == 0 {
		return "`ringside cache cancel`"
	}
	return "`ringside cache cancel --wait`, then " + MoveAdvice(numbers)
}

// MoveAdvice returns the commands that move the numbered databases to a server of the operator's choice.
func MoveAdvice(numbers []int) string {
	commands := each.Map(numbers, func(n int) string {
		return fmt.Sprintf("`ringside database move %d --to SERVER`", n)
	})
	return strings.Join(commands, " or ") + " with a server that can take the database"
}

// DatabaseList is the answer of /databases, for which all cache servers are asked.
type DatabaseList struct {
	Epoch     uint64         `json:"epoch"`
	Databases []DatabaseKeys `json:"databases"` // all, in the order of their numbers
	// Warnings say what endangers or hides the keys of whole databases, each with its cure.
	Warnings []string `json:"warnings"`
	// Unreachable has the error of each server that could not be asked, and whose keys are therefore not counted.
	Unreachable map[string]string `json:"unreachable"`
}

// DatabaseKeys is one database in the answer of /databases.
type DatabaseKeys struct {
	Database
	// Keys is by server, for those that have any. For database 0 it has only the servers of its plain keys, and
	// includes ringside's own keys and copies of rows.
	Keys map[string]int64 `json:"keys"`
}

func (s *Server) serveDatabases(w http.ResponseWriter, r *http.Request) {
	switch {
	case s.deps.Databases == nil:
		writeError(w, r, statusOf(errNotOffered), "%v", errNotOffered)
	case s.current(w, r) != nil:
		writeJSON(w, r, s.deps.Databases(r.Context()))
	}
}

// readDatabaseChange reads the body of MoveDatabase or SpreadDatabase.
func readDatabaseChange(body []byte, verb Verb) (Change, error) {
	var in struct {
		Number *int64  `json:"number"`
		To     *string `json:"to"`
		DryRun bool    `json:"dry_run"`
	}
	switch err := decodeBody(body, &in); {
	case err != nil:
		return Change{}, err
	case in.Number == nil:
		return Change{}, errors.New("number is missing")
	case verb == MoveDatabase && in.To == nil:
		return Change{}, errors.New("to is missing")
	case verb == SpreadDatabase && in.To != nil:
		return Change{}, fmt.Errorf("%s has no to", verb)
	case *in.Number < 0 || *in.Number >= topology.Databases:
		return Change{}, fmt.Errorf("number is %d: it must be from 0 to %d", *in.Number, topology.Databases-1)
	}
	c := Change{Verb: verb, Database: int(*in.Number), DryRun: in.DryRun}
	if in.To != nil {
		c.Name = *in.To
	}
	return c, nil
}

// readDatabase reads the parameter database of a lookup. Without it the database is 0.
func readDatabase(query url.Values) (int, error) {
	text := cmp.Or(query.Get("database"), "0")
	n, err := strconv.Atoi(text)
	if err != nil || n < 0 || n >= topology.Databases {
		return 0, fmt.Errorf("database is %q: it must be a number from 0 to %d", text, topology.Databases-1)
	}
	return n, nil
}
