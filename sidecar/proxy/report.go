package proxy

import (
	"slices"

	"ringside/internal/fleetinfo"
	"ringside/sidecar/topology"
)

// layout says which servers have which keys, as a worker routes them at one moment.
type layout struct {
	topology *topology.Topology // nil: there is none yet
	fleet    []string
	spread   []string // the servers of database 0
}

// fleet returns the names of the servers that hold keys or copies of rows.
func (w *worker) fleet() []string {
	t := w.routes.topology
	if t == nil {
		return nil
	}
	var names []string
	for i := range t.Caches {
		if c := &t.Caches[i]; t.InUse(c) || slices.Contains(w.routes.owners, uint16(i)) {
			names = append(names, c.Name)
		}
	}
	return names
}

func (w *worker) layout() layout {
	l := layout{topology: w.routes.topology, fleet: w.fleet()}
	for _, i := range w.routes.owners {
		l.spread = append(l.spread, l.topology.Caches[i].Name)
	}
	return l
}

// report is what a survey has found. It belongs to the one goroutine that answers the survey's questions.
type report struct {
	server *Server
	layout
	answers  map[string]*serverAnswer // of the servers that answered
	gathered *activity
}

func (r *report) activity() *activity {
	if r.gathered == nil {
		r.gathered = r.server.gatherActivity()
	}
	return r.gathered
}

// info returns a server's INFO; nil if it did not answer.
func (r *report) info(server string) fleetinfo.Fields {
	a := r.answers[server]
	if a == nil {
		return nil
	}
	if a.parsed == nil {
		a.parsed = fleetinfo.Parse(a.info)
	}
	return a.parsed
}

// settings returns a server's settings, as far as it tells them.
func (r *report) settings(server string) fleetinfo.Fields {
	if a := r.answers[server]; a != nil && a.settings != nil {
		return a.settings
	}
	return fleetinfo.SettingsIn(r.info(server))
}

// ofEach returns what one of the methods above says of each server.
func ofEach(servers []string, fields func(server string) fleetinfo.Fields) []fleetinfo.Fields {
	all := make([]fleetinfo.Fields, len(servers))
	for i, server := range servers {
		all[i] = fields(server)
	}
	return all
}

// holders returns the servers whose policy, persistence and settings concern a client of that database.
func (r *report) holders(int) []string { return r.fleet }

// keyspace returns a database's line; false: it is not known.
func (r *report) keyspace(db int) (fleetinfo.Keyspace, bool) {
	var all fleetinfo.Keyspace
	for _, server := range r.spread {
		part, known := r.info(server).Keyspace(db)
		if !known || r.answers[server].uncounted {
			return all, false
		}
		a := r.answers[server]
		all = all.Plus(part.Without(a.own, a.ownExpiring))
	}
	return all, true
}
