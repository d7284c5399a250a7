package proxy

import (
	"cmp"
	"errors"

	"ringside/internal/evloop"
	"ringside/shard/keyspace"
)

// Reader reads rows for another front end, on that one's event loop, as a GET would: from the near cache, the cache
// server or the shard. It is a worker without clients.
type Reader struct {
	worker *worker
	used   bool
}

// NewReader returns a Reader for a loop. Call it before the server and the loop run.
func (s *Server) NewReader(loop *evloop.Loop) *Reader {
	w := newWorker(s, loop)
	loop.OnPanic(func(evloop.Handler, any) { recovery{w}.resetShared(evloop.ErrPanic) }) // the loop's owner reports it
	s.readers = append(s.readers, w)
	return &Reader{worker: w}
}

// Read reads one row. Call it on the loop; it does not block. It calls done on the loop, possibly before it returns.
// The row's Body is valid during that call only.
func (r *Reader) Read(key *keyspace.Key, done func(Row)) {
	w := r.worker
	defer recovery{w}.passOn()
	r.use()
	if !w.delivering { // a new topology could end the connection whose reply is being handled
		w.turn()
	}
	if isRow, err := w.server.keyspaces.Match(w.hasher, key.Text, &w.key); !isRow {
		done(Row{Err: cmp.Or(err, errNoRow)})
		return
	}
	w.sample(nil, key.Text)
	read := w.takeRequest(kindRow)
	read.read, read.deliver = readDelivered, done
	w.readRow(read, false)
}

// use gives the Reader its share of the near cache's memory.
func (r *Reader) use() {
	if s := r.worker.server; !r.used {
		r.used = true
		s.usedReaders.Add(1)
		for _, each := range s.allWorkers() {
			each.loop.Submit(each.near.resize)
		}
	}
}

var errNoRow = errors.New("the key names no row")

// deliver completes the request of a Reader.
func (w *worker) deliver(r *request, row Row) {
	done, nested := r.deliver, w.delivering
	w.release(r)
	w.delivering = true
	done(row)
	w.delivering = nested
}

// failRow is fail for a read of a row, which may be a Reader's.
func (w *worker) failRow(r *request, err error) {
	if r.read == readDelivered {
		w.deliver(r, Row{Err: err})
		return
	}
	w.fail(r, err)
}
