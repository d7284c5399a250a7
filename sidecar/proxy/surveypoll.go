package proxy

import (
	"ringside/cache"
	"ringside/internal/each"
	"ringside/resp"
	"ringside/sidecar/internal/fleetinfo"
	"ringside/sidecar/topology"
)

// needs says what a survey has to ask the servers.
type needs uint8

const (
	needInfo     needs = 1 << iota
	needKeys           // which keys of database 0 are not the application's
	needSettings       // CONFIG GET
)

// serverAnswer is what one cache server has said in a survey.
type serverAnswer struct {
	info     string           // empty: it gave none
	settings fleetinfo.Fields // nil: it refused CONFIG, or was not asked

	// In database 0:
	own, ownExpiring int64                       // keys of ringside's bookkeeping
	copies           map[topology.Handover]int64 // of keys that a source has too
	uncounted        bool                        // it refused to tell, or was not asked

	parsed fleetinfo.Fields // info, once report.info has read it
}

// serverPoll is the task of asking one server. Its commands cost the same however many keys the server has.
type serverPoll struct {
	survey  *survey
	server  string
	ledgers []ledger
	owed    int
	answer  serverAnswer
}

// The commands of a poll, as call.part.
const (
	pollInfo int32 = iota
	pollSettings
	pollMarkers
	pollOwnKeys
	pollLedgers // and on, one for each
)

// smallDatabase is up to how many keys a server's database 0 is searched for ringside's bookkeeping. In a larger one
// only the markers are known, and the few keys of a ring change count as the application's until they expire.
const smallDatabase = "100"

// poll asks one server, unless it is known to be away.
func (v *survey) poll(server string, n needs) {
	u := v.surveyor.shared(server)
	if u.room() != nil || u.doubted {
		return
	}
	p := &serverPoll{survey: v, server: server, answer: serverAnswer{uncounted: n&needKeys == 0}}
	v.polls = append(v.polls, p)
	v.open++
	r := errand(p)
	send := func(part int32, words ...string) {
		p.owed++
		u.send(resp.AppendCommandString(nil, words...), r, part)
	}
	send(pollInfo, "INFO")
	if n&needSettings != 0 {
		send(pollSettings, append([]string{"CONFIG", "GET"}, fleetinfo.SettingNames()...)...)
	}
	if n&needKeys != 0 {
		shards := each.Map(u.worker.routes.topology.Shards, func(s topology.Shard) string { return s.Name })
		send(pollMarkers, append([]string{"EXISTS"}, cache.Markers(shards)...)...)
		send(pollOwnKeys, "SCAN", "0", "MATCH", cache.Prefix+"*", "COUNT", smallDatabase)
		p.ledgers, p.answer.copies = v.surveyor.ledgersOn(server), map[topology.Handover]int64{}
		for i, l := range p.ledgers {
			send(pollLedgers+int32(i), "SCARD", l.name)
		}
	}
}

// ledger is the set in which a server lists the copies that it has got in a hand-over.
type ledger struct {
	of   topology.Handover
	name string
}

// ledgersOn returns a server's ledgers. Format 1 has none: it moves each key at once.
func (s *surveyor) ledgersOn(server string) []ledger {
	if t := s.worker.routes.topology; t != s.ledgersBy {
		s.ledgersBy, s.ledgers = t, map[string][]ledger{}
		if t.Format() == topology.Format1 {
			return nil
		}
		for _, h := range t.Handovers {
			name, servers := t.Ledger(h)
			for _, to := range servers {
				s.ledgers[to] = append(s.ledgers[to], ledger{h, name})
			}
		}
	}
	return s.ledgers[server]
}

// shared returns the worker's connection to a server's database 0, in whichever protocol is open already.
func (s *surveyor) shared(server string) *upstream {
	routes := &s.worker.routes
	both := &routes.upstreams[routes.topology.CacheIndex(server)]
	if !both[0].ready && both[1].ready {
		return both[1]
	}
	return both[0]
}

// replied implements task.
func (p *serverPoll) replied(_ *worker, _ *upstream, part int32, frame []byte) {
	switch v, _, err := resp.Decode(frame); {
	case err != nil || resp.IsError(frame):
		p.answer.lacks(part)
	case part >= pollLedgers:
		p.answer.copies[p.ledgers[part-pollLedgers].of] = v.Int
	default:
		p.answer.take(part, v)
	}
	p.came()
}

// refused implements task. The connection is gone, so what is missing says nothing about the server's rights.
func (p *serverPoll) refused(*worker, int32, error) {
	p.answer.info = ""
	p.came()
}

func (p *serverPoll) came() {
	if p.owed--; p.owed == 0 {
		delete(p.survey.surveyor.late, p.server)
		p.survey.polled()
	}
}

func (a *serverAnswer) lacks(part int32) {
	if part >= pollMarkers {
		a.uncounted = true
	}
}

func (a *serverAnswer) take(part int32, v resp.Value) {
	switch part {
	case pollInfo:
		a.info = v.Text
	case pollSettings:
		a.settings = fleetinfo.Fields{}
		for i := 0; i+1 < len(v.Elems); i += 2 {
			a.settings[v.Elems[i].Text] = v.Elems[i+1].Text
		}
	case pollMarkers:
		a.own = v.Int
	case pollOwnKeys:
		if len(v.Elems) == 2 && v.Elems[0].Text == "0" { // the one page has all names
			a.countOwn(v.Elems[1].Elems)
		}
	}
}

func (a *serverAnswer) countOwn(names []resp.Value) {
	a.own = 0
	for _, name := range names {
		is, expires := cache.IsBookkeeping(name.Text)
		if is {
			a.own++
		}
		if expires {
			a.ownExpiring++
		}
	}
}
