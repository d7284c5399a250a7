package sidecar

import (
	"context"

	"ringside/internal/evloop"
	"ringside/internal/rowroute"
	"ringside/shard/keyspace"
	"ringside/sidecar/internal/rows"
)

// serviceReader reads rows for the SQL endpoint, each on a goroutine that the row service's timeouts end.
type serviceReader struct {
	service *rows.Service
	loop    *evloop.Loop
}

func (r serviceReader) Read(key *keyspace.Key, done func(rowroute.Row)) {
	go r.service.Read(context.Background(), []keyspace.Key{key.Clone()}, func(_ []int, got []rowroute.Row) {
		row := got[0]
		r.loop.Submit(func() { done(row) })
	})
	r.loop.Yield()
}
