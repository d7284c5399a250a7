package topologycopy

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"

	"github.com/redis/go-redis/v9"

	"ringside/cache"
	"ringside/internal/each"
	"ringside/sidecar/topology"
)

// Key is the name of the copy on a cache server. All builds take names with its prefix for ringside's own.
const Key = cache.Prefix + "copy:topology"

// The fields of the copy. Each signature is the name of one more field.
const (
	labelField      = "label"    // the epoch and the digest, by which a Keeper knows its own topology
	topologyField   = "topology" // topology.Topology.Encode
	markerField     = "marker"
	signaturePrefix = "signed:"
)

// signer says whose copies count.
type signer struct {
	scope string   // see deployment.Scope
	keys  [][]byte // the gossip keys; none: a copy needs no signature
}

// signatures returns the names of the fields that sign t, one for each key.
func (s signer) signatures(t *topology.Topology) []string {
	return each.Map(s.keys, func(key []byte) string {
		derived := mac(key, []byte(Key+" "+s.scope)) // gossip encrypts with the key itself
		return signaturePrefix + hex.EncodeToString(mac(derived, t.JSON()))
	})
}

func mac(key, message []byte) []byte {
	h := hmac.New(sha256.New, key)
	_, _ = h.Write(message) // a hash does not fail
	return h.Sum(nil)
}

func labelOf(t *topology.Topology) string { return fmt.Sprintf("%d %v", t.Epoch, t.Digest()) }

// epochOf returns the epoch in a label; 0 if it has none.
func epochOf(label string) (epoch uint64) {
	_, _ = fmt.Sscan(label, &epoch)
	return epoch
}

// record is a copy that was read from a server, and whose signature holds.
type record struct {
	topology *topology.Topology
	marker   topology.Marker // of that server, when the copy was written
}

var errUnsigned = errors.New("it is not signed with any of gossip.keys")

// open decodes and authenticates the fields of a copy. It returns nil for a server without one. known is as for
// topology.Decode.
func (s signer) open(fields map[string]string, known ...*topology.Topology) (*record, error) {
	if len(fields) == 0 {
		return nil, nil
	}
	marker, err := topology.ParseMarker(fields[markerField])
	if err != nil {
		return nil, err
	}
	t, err := topology.Decode([]byte(fields[topologyField]), known...)
	if err != nil {
		return nil, err
	}
	if t.ID() == "" || t.ID() != marker.Cluster {
		return nil, errors.New("its topology and its marker are not of one cluster")
	}
	present := func(signature string) bool { return fields[signature] != "" }
	if len(s.keys) > 0 && !slices.ContainsFunc(s.signatures(t), present) {
		return nil, errUnsigned
	}
	return &record{topology: t, marker: marker}, nil
}

// readFields returns the fields of a server's copy. A key of another type counts as none.
func readFields(ctx context.Context, client *redis.Client) (map[string]string, error) {
	fields, err := client.HGetAll(ctx, Key).Result()
	if isWrongType(err) {
		return nil, nil
	}
	return fields, err
}

func isWrongType(err error) bool { return redis.HasErrorPrefix(err, "WRONGTYPE") }
