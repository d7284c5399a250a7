package cache

import (
	"context"
	"errors"
	"fmt"

	"github.com/redis/go-redis/v9"
)

// markerRead is the command by which a probe reads a server's marker: a GET, or an MGET with further keys.
type markerRead struct {
	get  *redis.StringCmd
	mget *redis.SliceCmd
}

func getMarker(ctx context.Context) markerRead {
	return markerRead{get: redis.NewStringCmd(ctx, "get", markerName)}
}

func mgetMarker(ctx context.Context, keys []string) markerRead {
	args := []any{"mget", markerName} // as go-redis takes them
	for _, key := range keys {
		args = append(args, key)
	}
	return markerRead{mget: redis.NewSliceCmd(ctx, args...)}
}

func (r markerRead) command() redis.Cmder {
	if r.get != nil {
		return r.get
	}
	return r.mget
}

// result returns the marker and the values of the further keys. What is missing is empty.
func (r markerRead) result() (marker string, values []string, err error) {
	if r.get != nil {
		if marker, err = r.get.Result(); err != nil && !errors.Is(err, redis.Nil) {
			return "", nil, fmt.Errorf("GET %s: %w", markerName, err)
		}
		return marker, nil, nil
	}
	replies, err := r.mget.Result()
	if err != nil {
		return "", nil, fmt.Errorf("MGET %s: %w", markerName, err)
	}
	if keys := len(r.mget.Args()) - 1; len(replies) != keys {
		return "", nil, fmt.Errorf("MGET %s: %d values for %d keys", markerName, len(replies), keys)
	}
	values = make([]string, len(replies))
	for i, reply := range replies {
		values[i], _ = reply.(string)
	}
	return values[0], values[1:], nil
}
