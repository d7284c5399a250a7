package pgwire

import (
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
)

// runWatched runs the query of p, whose written rows must be checked against unique keys on other shards before the
// client gets its answer. The check may have the query run again. execute is the portal's first Execute, or nil for a
// Query, and limit is its row limit.
func (w *worker) runWatched(p portal, execute wire.Message, limit int) error {
	last := !w.MultiStatement
	if execute != nil {
		next := w.in.frame(0)
		last = next != nil && next.Kind() == wire.Sync
	}
	if p.execution != nil {
		return p.watch.Run(nil, last, func(again bool) error {
			if again {
				p.execution.Again()
			}
			return w.record.run(p.execution, limit)
		})
	}
	tx := w.c.Current()
	if err := tx.Usable(); err != nil {
		return err
	}
	s, err := tx.Attach(p.shard)
	if err != nil {
		return err
	}
	return p.watch.Run(s, last, func(again bool) error {
		if execute == nil {
			s.BeforeExecute(p.statement)
			backend.Query(s.Backend, p.statement.SQL, backend.Relay)
			return w.afterStatement(s, p)
		}
		body := execute.Body()
		name := body.Text()
		if again {
			there, err := s.NameOfClients(&p.statement.Statement)
			if err != nil {
				return err
			}
			s.ClosePortal(string(name))
			s.Bind(name, there, p.arguments, backend.Discard)
		}
		if s.BeforeExecute(p.statement); p.withoutOIDs {
			s.Forward(execute)
		} else {
			s.ForwardExecute(execute, name)
		}
		return w.afterStatement(s, p)
	})
}
