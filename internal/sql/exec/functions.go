package exec

import (
	"ringside/internal/sql/bind"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
)

// A plan decides by the schema whether a user's function is an aggregate, and whether any shard may run it. The schema
// is polled, so it lacks a function that has just been replaced directly on the shards. A plan with such calls
// therefore asks the home shard for a stamp of its functions, in the round trip of its parts.

var functionStampStatement = wire.Own("select ringside.function_stamp()")

// confirmedFunctions is the last stamp after which a schema was found to be current.
type confirmedFunctions struct {
	schema *bind.Schema
	stamp  string
}

func (s *scattered) askFunctionStamp() (err error) {
	if s.prepared.UserFunctions {
		s.stamp, err = s.open(s.home, Request{Statement: functionStampStatement, Arguments: wire.NoArguments})
	}
	return err
}

// confirmFunctions returns a conflict if the schema is out of date. It has the catalogs read only for a new stamp.
func (s *scattered) confirmFunctions() error {
	if s.stamp == nil {
		return nil
	}
	if err := s.awaitHome(func() bool { return s.stamp.done }); err != nil {
		return err
	}
	seen := confirmedFunctions{schema: s.schema, stamp: string(s.stamp.pop().Values(nil)[0])}
	if seen != s.functions && s.Sessions.RenewSchema(s.schema) {
		return sqlerr.Conflict(s.home.Shard(), "a migration has changed what the statement names")
	}
	s.functions = seen
	return nil
}
