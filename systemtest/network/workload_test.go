package network

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/redis/go-redis/v9"

	"ringside/internal/rig"
)

const (
	userRows   = 12 // enough for each cache server to have some
	lockTTL    = 2 * time.Second
	readPause  = 200 * time.Millisecond
	writePause = time.Second
	sqlTimeout = 5 * time.Second
)

// A workload has clients in every pod, and checks each reply. Errors are allowed, and wrong answers are not. Each client
// keeps to one cache server or row, so that it goes on while others wait for a silent server.
type workload struct {
	*cluster
	clients   []*client
	plainKeys []*plainKeys
	users     [userRows]row
	price     row

	mu         sync.Mutex
	violations map[string][]string // by kind
}

// A client repeats one step.
type client struct {
	name      string
	successes atomic.Int64
	lastError atomic.Pointer[string]
	stop      func()
}

// startWorkload returns when every client has succeeded, and every sidecar serves rows and results from the cache.
func startWorkload(c *cluster) *workload {
	c.t.Helper()
	w := &workload{cluster: c, violations: map[string][]string{}}
	c.t.Cleanup(w.report)
	for _, s := range c.caches {
		w.startPlainClients(c.tagOn(s))
	}
	for id := range userRows {
		w.startUserClients(id)
	}
	w.startPriceClients()
	w.awaitProgress()
	for _, p := range c.pods {
		for _, metric := range []string{"ringside_row_hits_total", "ringside_sql_result_hits_total"} {
			positive := regexp.MustCompile(`(?m)^` + metric + `\S* [1-9]`)
			rig.Await(c.t, p.name+" counts "+metric, func() bool {
				page, err := p.page("/metrics")
				return err == nil && positive.MatchString(page)
			})
		}
	}
	return w
}

// tagOn returns a hash tag whose keys the server owns.
func (c *cluster) tagOn(s *cacheServer) string {
	c.t.Helper()
	for i := range 1000 {
		tag := fmt.Sprintf("{%d}", i)
		c.pods[0].redis.Want("OK", "SET", tag, "")
		if s.direct.Try("EXISTS", tag) == "1" {
			return tag
		}
	}
	c.t.Fatalf("%s owns no key", s.name)
	return ""
}

func (w *workload) repeat(p *pod, what string, pause time.Duration, step func() error) {
	c := &client{name: p.name + " " + what}
	c.lastError.Store(new("no error"))
	c.stop = rig.Background(w.t, pause, func() {
		if err := step(); err != nil {
			c.lastError.Store(new(err.Error()))
		} else {
			c.successes.Add(1)
		}
	})
	w.clients = append(w.clients, c)
}

// awaitProgress waits until each client has begun and finished a step without an error.
func (w *workload) awaitProgress() {
	w.t.Helper()
	for _, c := range w.clients {
		c.successes.Store(0)
	}
	for _, c := range w.clients {
		rig.Eventually(w.t, func() error {
			if c.successes.Load() < 2 {
				return fmt.Errorf("%s: %s", c.name, *c.lastError.Load())
			}
			return nil
		})
	}
}

// finish follows the end of the last fault. The cluster must recover by itself, with every acknowledged write.
func (w *workload) finish() {
	w.t.Helper()
	w.awaitWell()
	w.awaitProgress() // the readers have now checked each row
	var stopping sync.WaitGroup
	for _, c := range w.clients {
		stopping.Go(c.stop)
	}
	stopping.Wait()
	for _, k := range w.plainKeys {
		rig.Must(w.t, w.checkKeys(k.pod, k.acknowledged...))
	}
}

func (w *workload) violated(kind, format string, args ...any) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.violations[kind] = append(w.violations[kind], time.Now().Format("15:04:05.000 ")+fmt.Sprintf(format, args...))
}

// report runs after all clients have stopped.
func (w *workload) report() {
	for kind, all := range w.violations {
		w.t.Errorf("%d %s, from %q to %q", len(all), kind, all[0], all[len(all)-1])
	}
}

// plainKeys are those that one client has written, each once.
type plainKeys struct {
	pod          *pod
	sent         int
	acknowledged []string
}

func (w *workload) startPlainClients(tag string) {
	l := &lock{}
	for _, p := range w.pods {
		k := &plainKeys{pod: p}
		w.plainKeys = append(w.plainKeys, k)
		w.repeat(p, "writes keys of "+tag, readPause, func() error {
			k.sent++
			key := fmt.Sprint(tag, p.name, ":", k.sent)
			if err := p.redis.Client.Set(w.t.Context(), key, key, 0).Err(); err != nil {
				return err
			}
			k.acknowledged = append(k.acknowledged, key)
			return w.checkKeys(p, k.acknowledged[rand.N(len(k.acknowledged))])
		})
		w.repeat(p, "takes the lock of "+tag, readPause, func() error {
			sent := time.Now()
			granted, err := p.redis.Client.SetNX(w.t.Context(), tag+"lock", p.name, lockTTL).Result()
			if !granted {
				return err
			}
			if rival := l.record(p.name, sent); rival != "" {
				w.violated("locks with two holders", "%s and %s hold %slock", rival, p.name, tag)
			}
			return nil
		})
	}
}

func (w *workload) checkKeys(p *pod, keys ...string) error {
	values, err := p.redis.Client.MGet(w.t.Context(), keys...).Result()
	for i, value := range values {
		if value != keys[i] {
			w.violated("reads of lost keys", "%s is %v at %s", keys[i], value, p.name)
		}
	}
	return err
}

// A lock is never released, so Redis grants it at most once in any lockTTL.
type lock struct {
	mu     sync.Mutex
	holder string    // of the grant that was requested last
	sent   time.Time // of that request
}

// record notes a grant that has just arrived. It returns the other holder if both requests and both replies lie within
// one lockTTL.
func (l *lock) record(holder string, sent time.Time) (rival string) {
	const clockError = 10 * time.Millisecond // Redis counts milliseconds of the wall clock
	l.mu.Lock()
	defer l.mu.Unlock()
	if max(time.Since(sent), time.Since(l.sent)) < lockTTL-clockError {
		rival = l.holder
	}
	if sent.After(l.sent) {
		l.holder, l.sent = holder, sent
	}
	return rival
}

// A row has one writer, which increments its version. So a write that commits late cannot lower the version.
type row struct{ acknowledged atomic.Int64 }

// An access reads or increments a row, and returns its version.
type access func() (int64, error)

func (w *workload) startUserClients(id int) {
	r, key := &w.users[id], fmt.Sprint("user:", id)
	writer := w.pods[id%len(w.pods)]
	writer.execute("INSERT INTO users VALUES ($1, 0)", id)
	write := func() (int64, error) { return writer.redis.Client.HIncrBy(w.t.Context(), key, "version", 1).Result() }
	if id%2 == 0 {
		write = writer.sqlAccess("UPDATE users SET version = version + 1 WHERE id = $1 RETURNING version", id)
	}
	w.startWriter(writer, key, r, write)
	for _, p := range w.pods {
		for how, read := range p.userReads(id) {
			w.startReader(p, how, key, r, read)
		}
	}
}

// userReads returns the ways to read a row of users, by name.
func (p *pod) userReads(id int) map[string]access {
	return map[string]access{
		"SELECT": p.sqlAccess("SELECT version FROM users WHERE id = $1", id),
		"GET": func() (int64, error) {
			version, err := p.redis.Client.Get(p.t.Context(), fmt.Sprint("user:", id)).Int64()
			if errors.Is(err, redis.Nil) {
				return missingRow, nil
			}
			return version, err
		},
	}
}

func (w *workload) startPriceClients() {
	writer := w.pods[0]
	writer.execute("INSERT INTO prices VALUES ($1, 0)", 0)
	write := writer.sqlAccess("UPDATE prices SET version = version + 1 WHERE id = $1 RETURNING version", 0)
	w.startWriter(writer, "prices", &w.price, write)
	for _, p := range w.pods {
		read := p.sqlAccess("SELECT max(version) FROM prices WHERE id >= $1", 0)
		w.startReader(p, "a cached query", "prices", &w.price, read)
	}
}

func (w *workload) startWriter(p *pod, name string, r *row, write access) {
	w.repeat(p, "writes "+name, writePause, func() error {
		version, err := write()
		if err != nil {
			return err
		}
		if last := r.acknowledged.Swap(version); version <= last {
			w.violated("lost writes of rows", "%s went from %d to %d", name, last, version)
		}
		return nil
	})
}

func (w *workload) startReader(p *pod, how, name string, r *row, read access) {
	w.repeat(p, "reads "+name+" by "+how, readPause, func() error {
		floor := r.acknowledged.Load()
		version, err := read()
		if err == nil && version < floor {
			w.violated("stale reads by "+how, "%s is %d at %s, after %d", name, version, p.name, floor)
		}
		return err
	})
}

// execute runs a statement that has to succeed at its only try.
func (p *pod) execute(sql string, id int) {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(p.t.Context(), rig.Limit)
	defer cancel()
	_, err := p.connect(sqlPort).Exec(ctx, sql, id)
	rig.Must(p.t, err)
}

// missingRow is older than any version.
const missingRow = -1

// sqlAccess runs a statement on a session of its own, and reconnects as an application's pool would.
func (p *pod) sqlAccess(sql string, id int) access {
	conn := p.connect(sqlPort)
	p.t.Cleanup(func() { _ = conn.Close(context.Background()) }) // it may be broken
	return func() (version int64, err error) {
		ctx, cancel := context.WithTimeout(p.t.Context(), sqlTimeout)
		defer cancel()
		if conn.IsClosed() {
			fresh, err := p.tryConnect(ctx, sqlPort)
			if err != nil {
				return 0, err
			}
			conn = fresh
		}
		err = conn.QueryRow(ctx, sql, id).Scan(&version)
		if errors.Is(err, pgx.ErrNoRows) {
			return missingRow, nil
		}
		return version, err
	}
}
