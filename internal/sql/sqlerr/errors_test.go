package sqlerr

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/sql/syntax"
	"ringside/shard"
)

func TestRetryFollowsTheShardsAndThenPauses(t *testing.T) {
	moved := func(from, to string, byCheck bool) error {
		return &ConflictError{Shard: from, Cause: &pgconn.PgError{Code: NotOwner, Detail: to}, ByCheck: byCheck}
	}
	var r Retry
	start := time.Now()
	for i, step := range []struct {
		err   error
		after time.Duration
		want  string
	}{
		{moved("s1", "s2", true), 0, "0s true s1>s2"},
		{moved("s2", "s3", true), 0, "0s true s1>s3"},
		{moved("s3", "s1", true), 0, "0s true s1>s1"},
		{moved("s1", "s2", true), 0, "2ms true >"},
		{moved("s1", "s2", false), 0, "4ms true >"}, // the guard's row need not be of the statement's key
		{moved("s1", "", true), 0, "8ms true >"},
		{&shard.StaleViewError{}, 0, "16ms true >"},
		{moved("s1", "s2", true), time.Second, "0s false >"},
	} {
		pause, again := r.Next(step.err, start.Add(step.after), time.Second)
		if got := fmt.Sprintf("%v %v %s>%s", pause, again, r.From, r.To); got != step.want {
			t.Errorf("step %d: got %q, want %q", i, got, step.want)
		}
	}
}

func TestForClient(t *testing.T) {
	down := &shard.DownError{Shard: "s1"}
	for _, c := range []struct {
		err  error
		want string
	}{
		{&pgconn.PgError{Code: "23505"}, "23505"},
		{fmt.Errorf("at commit: %w", &pgconn.PgError{Code: "23503"}), "23503"},
		{&ConflictError{Cause: &pgconn.PgError{Code: Frozen}}, Serialization},
		{&shard.StaleViewError{}, Serialization},
		{fmt.Errorf("%w: %w", shard.ErrOutcomeUnknown, &shard.StaleViewError{}), OutcomeUnknown},
		{fmt.Errorf("%w: %w", shard.ErrOutcomeUnknown, down), OutcomeUnknown},
		{down, ConnectionFailure},
		{shard.ErrOverloaded, NoSession},
		{&syntax.Error{Code: "54001"}, "54001"},
		{errors.New("cache server c1 is down"), SystemError},
	} {
		if got := ForClient(c.err).Code; got != c.want {
			t.Errorf("%v: got %s, want %s", c.err, got, c.want)
		}
	}
}
