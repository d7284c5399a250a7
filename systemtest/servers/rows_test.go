package servers

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"ringside/internal/rig"
)

// Only the test writes the cold rows, at moments of its choice: a writer that never rests would overwrite a stale copy
// before a reader could see it. The remaining rows are written all the while.
const (
	coldRows = 50
	rowCount = coldRows + 10
)

func rowKey(id int) string { return "user:" + strconv.Itoa(id) }

// rowReads reads a column of the first n rows.
func rowReads(n int, column string) (commands []command) {
	for id := range n {
		commands = append(commands, command{"HGET", rowKey(id), column})
	}
	return commands
}

// A rowLoad writes and reads rows through all sidecars, and fails the test at a read that is older than a write which
// was acknowledged before it began (P3). Writes only increment, so one that takes effect late cannot look stale.
type rowLoad struct {
	c            *cluster
	acknowledged [rowCount]atomic.Int64
	stale        atomic.Bool
	stops        []func()
}

// startRowLoad returns when the cold rows are cached on the given servers.
func (c *cluster) startRowLoad(servers ...*server) *rowLoad {
	c.r.Helper()
	l := &rowLoad{c: c}
	hot := (rowCount - coldRows) / len(c.sidecars)
	for i, s := range c.sidecars {
		reader, writer, turn := &client{addr: s.addr}, &client{addr: s.addr}, 0
		c.r.Cleanup(reader.close)
		c.r.Cleanup(writer.close)
		l.stops = append(l.stops,
			rig.Background(c.r, 50*time.Millisecond, func() { _ = l.read(s, reader) }), // an error is not a stale row
			rig.Background(c.r, 100*time.Millisecond, func() {
				turn++
				_ = l.write(writer, coldRows+i*hot+turn%hot) // what is not acknowledged promises nothing
			}))
	}
	l.awaitCached(servers...)
	return l
}

func (l *rowLoad) write(conn *client, id int) error {
	replies, err := conn.send(command{"HINCRBY", rowKey(id), "visits", "1"})
	if err != nil {
		return err
	}
	visits, err := strconv.ParseInt(replies[0], 10, 64)
	if err == nil {
		l.acknowledged[id].Store(visits)
	}
	return err
}

// read reads all rows once. The error says that some could not be read.
func (l *rowLoad) read(s *sidecar, conn *client) error {
	var least [rowCount]int64
	for id := range least {
		least[id] = l.acknowledged[id].Load()
	}
	replies, err := conn.send(rowReads(rowCount, "visits")...)
	var stale []string
	for id, reply := range replies {
		if isError(reply) {
			err = fmt.Errorf("%s through %s: %s", rowKey(id), s.Name, reply)
		} else if visits, bad := strconv.ParseInt(reply, 10, 64); bad != nil || visits < least[id] {
			stale = append(stale, fmt.Sprintf("%s is %s after %d was acknowledged", rowKey(id), reply, least[id]))
		}
	}
	if len(stale) > 0 && !l.stale.Swap(true) {
		l.c.r.Errorf("%s: %d rows are stale through %s: %s", clock(), len(stale), s.Name, stale[0])
	}
	return err
}

// writeCold writes each cold row once, and fails unless that is acknowledged. The sidecars take turns. A write whose
// cache server is away waits for twice view_ttl, so several run side by side, but too few to overload the shard's pool.
func (l *rowLoad) writeCold() {
	l.c.r.Helper()
	var errs [6]error
	var writing sync.WaitGroup
	for writer := range errs {
		writing.Go(func() {
			conn := &client{addr: l.c.sidecars[writer%len(l.c.sidecars)].addr}
			defer conn.close()
			for id := writer; id < coldRows && errs[writer] == nil; id += len(errs) {
				errs[writer] = l.write(conn, id)
			}
		})
	}
	writing.Wait()
	rig.Must(l.c.r, errors.Join(errs[:]...))
}

// readAll fails unless each sidecar serves all rows.
func (l *rowLoad) readAll() {
	l.c.r.Helper()
	for _, s := range l.c.sidecars {
		conn := &client{addr: s.addr}
		l.c.r.Cleanup(conn.close)
		rig.Must(l.c.r, l.read(s, conn))
	}
}

// awaitCached waits until the servers together hold a copy of each cold row as it is now.
func (l *rowLoad) awaitCached(servers ...*server) {
	l.c.r.Helper()
	rig.Eventually(l.c.r, func() error {
		if n := l.cached(servers...); n < coldRows {
			return fmt.Errorf("%d of %d rows are cached", n, coldRows)
		}
		return nil
	})
}

// cached counts the cold rows of which the servers hold an up-to-date copy, of any generation.
func (l *rowLoad) cached(servers ...*server) int {
	l.c.r.Helper()
	found := map[int]bool{}
	for _, s := range servers {
		for id, copies := range s.rowCopies() {
			visits := fmt.Sprintf(`"visits":%d}`, l.acknowledged[id].Load())
			if slices.ContainsFunc(copies, func(text string) bool { return strings.Contains(text, visits) }) {
				found[id] = true
			}
		}
	}
	return len(found)
}

// isLasting reports whether the reply to TTL is that of a copy with the keyspace's ttl. What a sidecar caches before it
// follows the shard's log lives for a second, and would be gone before a test could find it stale.
func isLasting(ttl string) bool {
	seconds, err := strconv.Atoi(ttl)
	return err == nil && seconds > 60
}

// rowCopies returns the server's lasting entries of cold rows, by the id of the row.
func (s *server) rowCopies() map[int][]string {
	s.r.Helper()
	copies := map[int][]string{}
	names := s.keys("rs:[0-9]*:user:*")
	if len(names) == 0 {
		return copies
	}
	var commands []command
	for _, name := range names {
		commands = append(commands, command{"GET", name}, command{"TTL", name})
	}
	replies := s.doAll(commands)
	for i, name := range names {
		id, err := strconv.Atoi(name[strings.LastIndexByte(name, ':')+1:])
		if rig.Must(s.r, err); id < coldRows && isLasting(replies[2*i+1]) {
			copies[id] = append(copies[id], replies[2*i])
		}
	}
	return copies
}

// check ends the load when the cluster is well, serves all rows, and caches them on the given servers again.
func (l *rowLoad) check(servers ...*server) {
	l.c.r.Helper()
	l.c.awaitWell()
	l.readAll()
	l.writeCold()
	l.awaitCached(servers...)
	l.readAll()
	for _, stop := range l.stops {
		stop()
	}
}

// wantRowsNamed fails unless the sidecar serves the cold rows of the database that was made with this name.
func (s *sidecar) wantRowsNamed(name string) {
	s.r.Helper()
	for range 2 { // the second round reads what the first one has cached
		for id, got := range s.doAll(rowReads(coldRows, "name")) {
			if got != name {
				s.r.Fatalf("%s serves %s of %s, want that of %s", s.Name, rowKey(id), got, name)
			}
		}
	}
}

// cacheRowsOn reads the cold rows until the server holds copies of some.
func (s *sidecar) cacheRowsOn(on *server, name string) {
	s.r.Helper()
	rig.Eventually(s.r, func() error {
		s.wantRowsNamed(name)
		for _, copies := range on.rowCopies() {
			if strings.Contains(strings.Join(copies, ""), strconv.Quote(name)) {
				return nil
			}
		}
		return fmt.Errorf("%s holds no copy of a row of %s", on.addr, name)
	})
}
