package keys

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"
)

const (
	// manyKeys gives each of three servers several pages of SCAN, so that a copy can be stopped halfway.
	manyKeys = 9000
	// pipelined is the size of a pipeline: a larger one would take the last memory of a server that is nearly full.
	pipelined = 100
)

// A dataset is string keys that no client changes, with their values.
type dataset map[string]string

// fill writes n keys with values of about size bytes.
func fill(t *testing.T, client *redis.Client, n, size int) dataset {
	t.Helper()
	d := dataset{}
	for i := range n {
		key := fmt.Sprintf("session:%d", i)
		d[key] = key + strings.Repeat(".", size)
	}
	d.each(t, client, func(pipe redis.Pipeliner, key string) { pipe.Set(t.Context(), key, d[key], 0) })
	return d
}

func (d dataset) keys() []string { return slices.Sorted(maps.Keys(d)) }

// each sends the commands that queue makes of the keys. Every error but a missing key ends the test.
func (d dataset) each(t *testing.T, client *redis.Client, queue func(pipe redis.Pipeliner, key string)) {
	t.Helper()
	for keys := range slices.Chunk(d.keys(), pipelined) {
		pipe := client.Pipeline()
		for _, key := range keys {
			queue(pipe, key)
		}
		replies, _ := pipe.Exec(t.Context()) // each reply has its own error
		for _, reply := range replies {
			if err := reply.Err(); err != nil && !errors.Is(err, redis.Nil) {
				t.Fatalf("%s %s: %v", reply.Name(), reply.Args()[1], err)
			}
		}
	}
}

// found returns the keys that a client can read. A wrong value ends the test.
func (d dataset) found(t *testing.T, client *redis.Client) []string {
	t.Helper()
	replies := map[string]*redis.StringCmd{}
	d.each(t, client, func(pipe redis.Pipeliner, key string) { replies[key] = pipe.Get(t.Context(), key) })
	var found []string
	for key, reply := range replies {
		if reply.Err() != nil {
			continue
		}
		if reply.Val() != d[key] {
			t.Fatalf("%s is %.40q, want %.40q", key, reply.Val(), d[key])
		}
		found = append(found, key)
	}
	return found
}

// without returns the dataset less some keys.
func (d dataset) without(keys []string) dataset {
	rest := maps.Clone(d)
	for _, key := range keys {
		delete(rest, key)
	}
	return rest
}

// wantReadable checks all keys of a dataset through each living sidecar.
func (c *cluster) wantReadable(d dataset) {
	c.t.Helper()
	for _, s := range c.Running() {
		wantSameKeys(c.t, "GET through "+s.Name, d.found(c.t, s.Client), d.keys())
	}
}
