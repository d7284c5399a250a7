package proxy

import (
	"slices"

	"ringside/internal/each"
	"ringside/sidecar/internal/fleetinfo"
	"ringside/sidecar/topology"
)

// layout says which servers have which keys, as a worker routes them at one moment.
type layout struct {
	topology *topology.Topology // nil: there is none yet
	fleet    []string
	whole    [topology.Databases]string // the server of each database; "": it is spread, or has none
	spread   []string                   // the servers of database 0 if it is spread
	switched []topology.Handover        // those whose new owners serve
}

// fleet returns the names of the servers that hold keys or copies of rows.
func (s *surveyor) fleet() []string {
	w := s.worker
	t := w.routes.topology
	if t == nil {
		return nil
	}
	var names []string
	for i := range t.Caches {
		if c := &t.Caches[i]; t.InUse(c) || slices.Contains(w.routes.serving, uint16(i)) {
			names = append(names, c.Name)
		}
	}
	return names
}

func (s *surveyor) layout() layout {
	w := s.worker
	l := layout{topology: w.routes.topology, fleet: s.fleet()}
	l.spread = each.Map(w.routes.owners, func(i uint16) string { return l.topology.Caches[i].Name })
	for db := range l.whole {
		l.whole[db] = w.wholes.serverName(db)
	}
	if w.change.gate != nil {
		for _, h := range w.change.gate.handovers {
			if h.step == topology.Handed {
				l.switched = append(l.switched, h.Handover)
			}
		}
	}
	return l
}

// serverName returns the name of the server that serves a whole database; "" for any other database.
func (wd *wholeDatabases) serverName(db int) string {
	w := wd.worker
	to, whole := wd.route(db)
	if !whole || w.routes.topology == nil {
		return ""
	}
	return w.routes.topology.Caches[to.server].Name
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

// holders returns the servers whose policy, persistence and settings concern a client of that database.
func (r *report) holders(db int) []string {
	if db == noDatabase {
		return r.fleet
	}
	server := r.whole[db]
	if server == "" && db > 0 && r.topology != nil {
		server = r.futureServer(db)
	}
	if server == "" {
		return r.fleet
	}
	return []string{server}
}

// futureServer returns the server that a database is going to get at its first command on data; "" if that cannot be
// told. Job queues check the policy before they send such a command. The rule is that of package databases.
func (r *report) futureServer(db int) string {
	if proposed := r.topology.ProposedFor(db); proposed != "" {
		return proposed
	}
	var withKeys []string
	offers := map[string]topology.Offer{}
	for _, server := range r.fleet {
		info := r.info(server)
		line, known := info.Keyspace(db)
		if !known {
			return ""
		}
		if line.Keys > 0 {
			withKeys = append(withKeys, server)
		}
		offers[server] = topology.OfferOf(func(field string) string { return info[field] }, topology.Databases)
	}
	switch len(withKeys) {
	case 0:
		return r.topology.ServerFor(db, offers)
	case 1:
		return withKeys[0]
	}
	return ""
}

// keyspace returns a database's line; false: it is not known.
func (r *report) keyspace(db int) (fleetinfo.Keyspace, bool) {
	server := r.whole[db]
	switch {
	case db > 0:
		return r.info(server).Keyspace(db)
	case server != "":
		return r.database0(server)
	}
	var all fleetinfo.Keyspace
	for _, server := range r.spread {
		part, known := r.database0(server)
		if !known {
			return all, false
		}
		for source, copies := range r.answers[server].copies {
			if copies > 0 && slices.Contains(r.switched, source) {
				return all, false // the source is deleting its originals, and does not say how many are left
			}
			part = part.Without(copies, 0)
		}
		all = all.Plus(part)
	}
	return all, true
}

// database0 returns what one server has in database 0, without ringside's bookkeeping.
func (r *report) database0(server string) (fleetinfo.Keyspace, bool) {
	a := r.answers[server]
	if a == nil || a.uncounted {
		return fleetinfo.Keyspace{}, false
	}
	line, known := r.info(server).Keyspace(0)
	return line.Without(a.own, a.ownExpiring), known
}
