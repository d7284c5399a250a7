package dial

import (
	"context"
	"errors"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
)

const (
	// lookupTimeout bounds a look-up. A dead first name server costs 5 s for each search domain.
	lookupTimeout = 40 * time.Second
	// freshWait is how long a look-up may take before its callers fall back on the last answer.
	freshWait = 100 * time.Millisecond
	// deletedAfter is how long the name server must deny that a name exists until its last answer is dropped. The
	// address may be given to another server by then. Other failures never drop an answer.
	deletedAfter = 30 * time.Second
	// recently is how long a name counts as used, and how long a silent address is tried last.
	recently = time.Minute
	// maxNames is the number of names from which those that were not recently used are forgotten.
	maxNames = 4096
)

var processNames names

// Lookup returns the IP addresses of host, in the order in which to try them. The error is a *net.DNSError.
func Lookup(ctx context.Context, host string) ([]string, error) {
	return processNames.lookup(ctx, host)
}

// Preload waits until each of the hosts has been looked up once, with any result. It is for callers that would not try
// again after a connect timeout. It fails, with a *net.DNSError, only if ctx ends first.
func Preload(ctx context.Context, hosts ...string) error { return processNames.preload(ctx, hosts) }

// Failures returns the errors of the recently used names whose last look-up has failed. It looks them up again in the
// background, since a sidecar whose connections stay open would never learn that the fault is over.
func Failures() map[string]error { return processNames.failures() }

// names remembers what a resolver has answered. The zero value asks net.DefaultResolver. Safe for concurrent use.
type names struct {
	resolve func(ctx context.Context, host string) ([]string, error)

	mu       sync.Mutex // guards the following, and the records
	records  map[string]*record
	silentAt map[string]time.Time // by IP address: when connecting last timed out
}

// record is what is known of one name.
type record struct {
	ips         []string  // the last good answer
	err         error     // of the last look-up
	ended       time.Time // of the last look-up; zero during the first
	deniedSince time.Time // when the name was first said not to exist; zero after a good answer

	used time.Time // when a caller last wanted the addresses

	running chan struct{} // closed at the end of the present look-up; nil if there is none
	began   time.Time     // of that look-up
}

func isName(host string) bool {
	_, err := netip.ParseAddr(host)
	return err != nil && host != ""
}

func (n *names) lookup(ctx context.Context, host string) ([]string, error) {
	if !isName(host) {
		return []string{host}, nil
	}
	n.mu.Lock()
	r := n.refresh(host)
	r.used = time.Now()
	done := r.running
	var fallBack <-chan time.Time
	if len(r.ips) > 0 {
		fallBack = time.After(share(ctx, 4, freshWait-time.Since(r.began)))
	} else if r.err != nil { // it says more than the timeout of the caller would
		fallBack = time.After(share(ctx, 2, lookupTimeout))
	}
	n.mu.Unlock()

	select {
	case <-done:
	case <-fallBack:
	case <-ctx.Done():
		return nil, unanswered(ctx, host)
	}

	n.mu.Lock()
	defer n.mu.Unlock()
	if len(r.ips) == 0 {
		return nil, r.err
	}
	n.expireSilent()
	ips := slices.Clone(r.ips)
	slices.SortStableFunc(ips, func(a, b string) int { return n.silentAt[a].Compare(n.silentAt[b]) })
	return ips, nil
}

func (n *names) preload(ctx context.Context, hosts []string) error {
	running := map[string]chan struct{}{}
	n.mu.Lock()
	for _, host := range hosts {
		r := n.records[host]
		known := r != nil && !r.ended.IsZero()
		if !known && isName(host) {
			running[host] = n.refresh(host).running
		}
	}
	n.mu.Unlock()
	for host, done := range running {
		select {
		case <-done:
		case <-ctx.Done():
			return unanswered(ctx, host)
		}
	}
	return nil
}

// unanswered is the error of a caller whose ctx has ended during a look-up.
func unanswered(ctx context.Context, host string) error {
	return &net.DNSError{
		Name: host, Err: "no name server has answered yet", UnwrapErr: ctx.Err(),
		IsTimeout: errors.Is(ctx.Err(), context.DeadlineExceeded), IsTemporary: true,
	}
}

// refresh returns the record of host, with a look-up running. The caller holds n.mu.
func (n *names) refresh(host string) *record {
	r := n.recordOf(host)
	if r.running != nil {
		return r
	}
	r.running, r.began = make(chan struct{}), time.Now()
	resolve := n.resolve
	if resolve == nil {
		resolve = net.DefaultResolver.LookupHost
	}
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), lookupTimeout)
		defer cancel()
		ips, err := resolve(ctx, host)
		if err == nil && len(ips) == 0 {
			err = &net.DNSError{Name: host, Err: "no address", IsNotFound: true}
		}
		n.mu.Lock()
		defer n.mu.Unlock()
		r.finish(ips, err)
	}()
	return r
}

// recordOf finds or adds the record of host. The caller holds n.mu.
func (n *names) recordOf(host string) *record {
	if r := n.records[host]; r != nil {
		return r
	}
	if n.records == nil {
		n.records = map[string]*record{}
	}
	if len(n.records) >= maxNames {
		maps.DeleteFunc(n.records, func(_ string, r *record) bool { return time.Since(r.used) > recently })
	}
	n.records[host] = &record{used: time.Now()}
	return n.records[host]
}

// finish takes the result of the running look-up.
func (r *record) finish(ips []string, err error) {
	close(r.running)
	r.running, r.err, r.ended = nil, err, time.Now()
	dns, ok := errors.AsType[*net.DNSError](err)
	denied := ok && dns.IsNotFound
	switch {
	case err == nil:
		r.ips, r.deniedSince = ips, time.Time{}
	case denied && r.deniedSince.IsZero():
		r.deniedSince = r.ended
	case denied && r.ended.Sub(r.deniedSince) >= deletedAfter:
		r.ips = nil
	}
}

func (n *names) failures() map[string]error {
	n.mu.Lock()
	defer n.mu.Unlock()
	failures := map[string]error{}
	for host, r := range n.records {
		if r.err != nil && time.Since(r.used) < recently {
			failures[host] = r.err
			n.refresh(host)
		}
	}
	return failures
}

// failure returns the error of the last look-up of host.
func (n *names) failure(host string) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if r := n.records[host]; r != nil {
		return r.err
	}
	return nil
}

// demote puts a silent address behind the others. pgx tries addresses one after the other, because it must log in to
// tell a primary from a standby, and would spend a connect timeout on this one every time.
func (n *names) demote(ip string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.silentAt == nil {
		n.silentAt = map[string]time.Time{}
	}
	n.expireSilent()
	n.silentAt[ip] = time.Now()
}

// expireSilent needs n.mu held.
func (n *names) expireSilent() {
	maps.DeleteFunc(n.silentAt, func(_ string, at time.Time) bool { return time.Since(at) > recently })
}
