package pgwire

import "ringside/sidecar/internal/sqlstats"

func (e *engine) totals() sqlstats.Counts                                { return sqlstats.Counts{} }
func (e *engine) poolStats() (pools []sqlstats.Pool, limit int)          { return nil, 0 }
func (e *engine) userStats() map[string]sqlstats.User                    { return map[string]sqlstats.User{} }
func (e *engine) connections() (clients, sessions []sqlstats.Connection) { return nil, nil }
