package cache

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"

	"github.com/redis/go-redis/v9"

	"ringside/internal/dial"
)

// newClient returns a client whose errors hold no password.
func newClient(o *redis.Options) *redis.Client {
	client := redis.NewClient(o)
	client.AddHook(quietAuth{})
	client.AddHook(&firstLookup{host: dial.Host(o.Addr)})
	return client
}

// firstLookup lets a command wait for the first look-up of its server's name for as long as its context allows. The
// connect timeout would end before the resolver has given up on a dead first name server.
type firstLookup struct {
	host string
	over atomic.Bool
}

func (f *firstLookup) await(ctx context.Context) error {
	if f.over.Load() {
		return nil
	}
	err := dial.Preload(ctx, f.host)
	f.over.Store(err == nil)
	return err
}

func (*firstLookup) DialHook(next redis.DialHook) redis.DialHook { return next }

func (f *firstLookup) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		if err := f.await(ctx); err != nil {
			return err
		}
		return next(ctx, cmd)
	}
}

func (f *firstLookup) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		if err := f.await(ctx); err != nil {
			for _, cmd := range cmds {
				cmd.SetErr(err)
			}
			return err
		}
		return next(ctx, cmds)
	}
}

// quietAuth cuts the arguments off the error with which a server refuses AUTH. A server on which that command is
// renamed repeats them, and with them the password.
type quietAuth struct{}

func (quietAuth) DialHook(next redis.DialHook) redis.DialHook { return next }

func (quietAuth) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}

func (quietAuth) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		err := next(ctx, cmd)
		if err == nil || cmd.Name() != "auth" {
			return err
		}
		if reason, _, repeated := strings.Cut(err.Error(), ", with args beginning with"); repeated {
			return errors.New(reason)
		}
		return err
	}
}
