package keycopy

import (
	"context"
	"slices"

	"github.com/redis/go-redis/v9"
)

// A source reads the key.
type source struct {
	client *redis.Client
	key    string
	kind   string // what TYPE answered to probe
}

// optional marks a command that the server may refuse without failing the read.
type optional struct{ redis.Cmder }

// probe learns the key's type, and returns the server's estimate of its size: 0 if there is none.
func (s *source) probe(ctx context.Context) (memory int64, err error) {
	// With as many samples as one read has elements, the estimate covers every element of a small key.
	usage := redis.NewIntCmd(ctx, "memory", "usage", s.key, "samples", maxCount)
	s.kind, err = s.send(ctx, optional{usage})
	return usage.Val(), err
}

// read runs cmds in one round trip. It returns errAbsent or ErrChanged if the key is gone or of another type after
// them, since most commands answer for a missing key as they do at the end of a value.
func (s *source) read(ctx context.Context, cmds ...redis.Cmder) error {
	kind, err := s.send(ctx, cmds...)
	switch {
	case err != nil:
		return err
	case kind == "none":
		return errAbsent
	case kind != s.kind:
		return ErrChanged
	}
	for _, cmd := range cmds {
		if _, ok := cmd.(optional); ok || cmd.Err() == nil {
			continue
		}
		if refusedWith(cmd.Err(), "WRONGTYPE", "NOGROUP", "no such key") {
			return ErrChanged
		}
		return &Error{Err: cmd.Err()}
	}
	return nil
}

// send pipelines cmds and then TYPE, whose answer it returns.
func (s *source) send(ctx context.Context, cmds ...redis.Cmder) (kind string, err error) {
	pipe := s.client.Pipeline()
	for _, cmd := range cmds {
		if o, ok := cmd.(optional); ok {
			cmd = o.Cmder
		}
		_ = pipe.Process(ctx, cmd) // only queues
	}
	last := pipe.Type(ctx, s.key)
	_, err = pipe.Exec(ctx)
	switch {
	case last.Err() != nil:
		return "", &Error{Err: last.Err()}
	case last.Val() == "": // go-redis reports a refused login to Exec alone
		return "", &Error{Err: err}
	}
	return last.Val(), nil
}

// refusedWith reports whether err is a server's error reply that begins with one of prefixes, "ERR " aside.
func refusedWith(err error, prefixes ...string) bool {
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return redis.HasErrorPrefix(err, prefix) })
}
