package cdc

import (
	"context"
	"errors"
	"strings"
	"time"
)

// The server takes every stream whose name matches synchronous_standby_names for a synchronous standby, a logical one
// too, for as long as its last status has a flush position. But the flush position is also what moves a slot. So:
//
//   - The regular status has no flush position (stream.acknowledge).
//   - While the setting cannot match, one status has one, and the next, in the same write, has none (stream.confirm).
//     The position is from before the setting was read, so it confirms no commit that was made under a later setting.
//   - While it can match, the session ends from time to time, and the slot is moved by SQL (stream.advance).

// errAdvance ends a session so that its slot can be moved.
var errAdvance = errors.New("the slot is to be advanced")

// mayMatch reports whether a value of synchronous_standby_names may take in the stream. It errs towards yes. Pure.
func mayMatch(names string) bool {
	return strings.Contains(names, "*") || strings.Contains(strings.ToLower(names), application)
}

// advanceAfter is how long a session lasts whose slot is moved by SQL. A new session decodes the log again from the
// slot's restart position, which took catchUp; that is to stay a small part of the time. Pure.
func advanceAfter(beat, catchUp time.Duration) time.Duration { return max(15*beat, 10*catchUp) }

// confirm lets the slot forget the log up to the stored position. It returns errAdvance if that takes a new session.
func (s *session) confirm(ctx context.Context) error {
	if s.stored <= s.confirmed {
		return nil
	}
	names, err := s.site.synchronousStandbys(ctx)
	if err != nil {
		return err
	}
	// The walsender may read a changed setting later than the site does, so a match counts until the session ends.
	if s.matched = s.matched || mayMatch(names); !s.matched {
		s.confirmed = s.stored
		return s.stream.confirm(s.stored, time.Now())
	}
	if !s.toldOfSync {
		s.toldOfSync = true
		s.log.Info("synchronous_standby_names matches the change stream: to stay asynchronous, it is opened anew "+
			"whenever its slot is advanced; naming the standbys saves that", "synchronous_standby_names", names)
	}
	if s.catchUp > 0 && time.Since(s.begun) > advanceAfter(s.cfg.Beat, s.catchUp) {
		return errAdvance
	}
	return nil
}

func (s *site) synchronousStandbys(ctx context.Context) (names string, err error) {
	ctx, done := s.bounded(ctx)
	defer done()
	err = s.conn.QueryRow(ctx, `select pg_catalog.current_setting('synchronous_standby_names')`).Scan(&names)
	return names, err
}
