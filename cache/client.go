package cache

import (
	"context"
	"errors"
	"strings"

	"github.com/redis/go-redis/v9"
)

// newClient returns a client whose errors hold no password.
func newClient(o *redis.Options) *redis.Client {
	client := redis.NewClient(o)
	client.AddHook(quietAuth{})
	return client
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
