package topologycopy

import (
	"bytes"
	"context"
	"errors"
	"slices"

	"github.com/redis/go-redis/v9"

	"ringside/sidecar/topology"
)

// storeScript replaces a copy, or signs it, unless its label has changed since it was read.
// KEYS: the copy. ARGV: the label that was read, the new label, then the other fields and their values.
// It deletes first, since Redis lets a script that has written go on when it is full.
const storeScript = `
local label = redis.pcall('HGET', KEYS[1], '` + labelField + `')
if type(label) ~= 'string' then label = '' end
if label ~= ARGV[1] then return 0 end
if label == ARGV[2] then redis.call('HDEL', KEYS[1], '` + labelField + `') else redis.call('DEL', KEYS[1]) end
redis.call('HSET', KEYS[1], '` + labelField + `', unpack(ARGV, 2))
return 1`

// storeTries bounds how often a writer looks again because another one was faster.
const storeTries = 3

var errContended = errors.New("other sidecars keep replacing the copy")

// writer stores one topology with one set of keys.
type writer struct {
	topology   *topology.Topology
	signer     signer
	signatures []string
}

func newWriter(t *topology.Topology, s signer) *writer {
	return &writer{topology: t, signer: s, signatures: s.signatures(t)}
}

func (w *writer) writes(t *topology.Topology, s signer) bool {
	return w != nil && w.topology == t && slices.EqualFunc(w.signer.keys, s.keys, bytes.Equal)
}

// glance is what a writer needs to know of a server. Reading it counts as a use of both keys, which keeps a server
// that evicts by age or frequency from choosing them.
type glance struct {
	marker string
	label  string // empty: there is no copy
	signed bool   // with all of the writer's keys
}

func (w *writer) look(ctx context.Context, client *redis.Client) (glance, error) {
	pipe := client.Pipeline()
	// Unlike GET, GETRANGE is rare enough for package cache to tell these reads from the applications' hits.
	marker := pipe.GetRange(ctx, topology.MarkerName, 0, -1)
	fields := pipe.HMGet(ctx, Key, append([]string{labelField}, w.signatures...)...)
	_, _ = pipe.Exec(ctx) // each command has its own error
	if err := marker.Err(); err != nil {
		return glance{}, err
	}
	g := glance{marker: marker.Val()}
	values, err := fields.Result()
	if isWrongType(err) {
		return g, nil
	}
	if len(values) > 0 {
		g.label, _ = values[0].(string)
		g.signed = !slices.Contains(values[1:], nil)
	}
	return g, err
}

// store gives a server the writer's topology, if it is the cluster's and knows of no later one. It returns the epoch of
// a later copy, or 0.
//
// A rival of the same epoch is replaced. If that one wins in gossip, its sidecars write it again.
func (w *writer) store(ctx context.Context, client *redis.Client) (later uint64, err error) {
	t := w.topology
	for range storeTries {
		g, err := w.look(ctx, client)
		if err != nil || g.label == labelOf(t) && g.signed {
			return 0, err
		}
		marker, err := topology.ParseMarker(g.marker)
		if err != nil || marker.Cluster != t.ID() {
			return 0, err
		}
		if later, err := w.laterEpoch(ctx, client, g); err != nil || later > 0 || marker.Epoch > t.Epoch {
			return later, err
		}
		if stored, err := w.replace(ctx, client, g); err != nil || stored {
			return 0, err
		}
	}
	return 0, errContended
}

// laterEpoch returns the epoch of the server's copy if that is an authentic successor of the writer's topology, or 0.
func (w *writer) laterEpoch(ctx context.Context, client *redis.Client, g glance) (uint64, error) {
	if epochOf(g.label) <= w.topology.Epoch {
		return 0, nil
	}
	fields, err := readFields(ctx, client)
	theirs, _ := w.signer.open(fields, w.topology) // a copy that cannot be opened is replaced
	if theirs == nil || !follows(theirs.topology, w.topology) {
		return 0, err
	}
	return theirs.topology.Epoch, nil
}

func (w *writer) replace(ctx context.Context, client *redis.Client, g glance) (stored bool, err error) {
	args := []any{g.label, labelOf(w.topology), topologyField, w.topology.Encode(), markerField, g.marker}
	for _, signature := range w.signatures {
		args = append(args, signature, 1)
	}
	return client.Eval(ctx, storeScript, []string{Key}, args...).Bool()
}
