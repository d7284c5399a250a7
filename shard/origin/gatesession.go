package origin

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/pgcatalog"
	"ringside/internal/schema"
)

const (
	gateKey = "ringside.gate" // of a session's *sessionGate

	// The names of its prepared statements.
	gateSettingsName = "ringside_gate_settings"
	gateName         = "ringside_gate"
	censusName       = "ringside_census"
)

// gateSettingsSQL begins the transaction of a gate. With old statistics the planner would scan the catalogs. It
// then takes the scans that remain for so costly that it would compile them, and start workers.
const gateSettingsSQL = `select pg_catalog.set_config('statement_timeout', $1, true),
	pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true), pg_catalog.set_config('jit', 'off', true),
	pg_catalog.set_config('enable_seqscan', 'off', true),
	pg_catalog.set_config('max_parallel_workers_per_gather', '0', true)`

// sessionGate is what one session has said to the statements of an inventory.
type sessionGate struct {
	inventory    *pgcatalog.Inventory
	gate, census string // their last values
	censusAt     time.Time
	quietSince   time.Time // neither has changed since
}

// askGate returns the time since which a session has seen no change of the catalogs. It takes one round trip. The
// census runs only every schema.CheckEvery, so what only that finds shows as late. The server ends each statement
// after limit.
func askGate(ctx context.Context, conn *pgx.Conn, v *pgcatalog.Inventory, limit time.Duration) (time.Time, error) {
	notes := conn.PgConn().CustomData()
	s, _ := notes[gateKey].(*sessionGate)
	prepared := s != nil && s.inventory == v
	if !prepared {
		s = &sessionGate{inventory: v}
	}
	pipeline := conn.PgConn().StartPipeline(ctx)
	send := func(name string, sql func() string, args ...[]byte) {
		if !prepared {
			pipeline.SendDeallocate(name)
			pipeline.SendPrepare(name, sql(), nil)
		}
		pipeline.SendQueryPrepared(name, args, nil, nil)
	}
	send(gateSettingsName, func() string { return gateSettingsSQL }, []byte(milliseconds(limit)))
	send(gateName, v.GateSQL)
	withCensus := time.Since(s.censusAt) >= schema.CheckEvery
	if withCensus {
		send(censusName, v.CensusSQL)
	}
	values, err := firstValues(pipeline)
	if err != nil {
		delete(notes, gateKey)
		return time.Time{}, err
	}
	s.note(values[1:], time.Now())
	notes[gateKey] = s
	return s.quietSince, nil
}

// note takes the value of the gate, and that of the census if it has run.
func (s *sessionGate) note(values []string, now time.Time) {
	gate, census := values[0], s.census
	if len(values) > 1 {
		census, s.censusAt = values[1], now
	}
	if gate != s.gate || census != s.census {
		s.gate, s.census, s.quietSince = gate, census, now
	}
}

// firstValues ends a pipeline of queries that give one row each, and returns their first columns.
func firstValues(pipeline *pgconn.Pipeline) (values []string, err error) {
	for err = pipeline.Sync(); err == nil; {
		var next any
		next, err = pipeline.GetResults()
		switch next := next.(type) {
		case *pgconn.PipelineSync:
			return values, pipeline.Close()
		case *pgconn.ResultReader:
			result := next.Read()
			if err = result.Err; err == nil {
				values = append(values, string(result.Rows[0][0]))
			}
		}
	}
	_ = pipeline.Close() // it reads what is left, and has no other error to tell
	return nil, err
}
