package cacheload

import (
	"sync"
	"time"
)

// Monitor keeps the measurements of all cache servers. The zero value is ready for use. Safe for concurrent use.
type Monitor struct {
	mu     sync.Mutex // guards meters and what they hold
	meters map[string]*meter
}

// AddServer begins to measure a server, unless it is measured already. Reports about other servers are dropped.
func (m *Monitor) AddServer(server string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.meters == nil {
		m.meters = map[string]*meter{}
	}
	if m.meters[server] == nil {
		m.meters[server] = &meter{}
	}
}

// RemoveServer forgets a server.
func (m *Monitor) RemoveServer(server string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.meters, server)
}

// RecordProbe takes the result of a server's latest probe.
func (m *Monitor) RecordProbe(server string, p Probe) {
	m.update(server, func(one *meter) { one.record(p) })
}

// CountUnreachable counts a request that failed because the server could not be asked, or did not answer.
func (m *Monitor) CountUnreachable(server string) {
	m.update(server, func(one *meter) { one.unreachable++ })
}

// CountErrorReply counts a request that the server answered with an error.
func (m *Monitor) CountErrorReply(server string) {
	m.update(server, func(one *meter) { one.errorReplies++ })
}

func (m *Monitor) update(server string, change func(*meter)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if one := m.meters[server]; one != nil {
		change(one)
	}
}

// Loads returns the load of each server, by name.
func (m *Monitor) Loads(now time.Time) map[string]Load {
	m.mu.Lock()
	defer m.mu.Unlock()
	loads := make(map[string]Load, len(m.meters))
	for name, one := range m.meters {
		loads[name] = one.load(now)
	}
	judge(loads)
	return loads
}

// counts are the counters of one server.
type counts struct {
	totals
	unreachable, errorReplies uint64
}

func (m *Monitor) counts() map[string]counts {
	m.mu.Lock()
	defer m.mu.Unlock()
	all := make(map[string]counts, len(m.meters))
	for name, one := range m.meters {
		all[name] = counts{one.totals, one.unreachable, one.errorReplies}
	}
	return all
}
