package admin

import (
	"cmp"
	"net/http"
	"slices"
	"strconv"

	"ringside/sidecar/admin/internal/payload"
)

// HotKeys is what a sidecar knows, from samples, of what was used most lately. Rates are per second.
type HotKeys = payload.HotKeys

// HotKey is a key of database 0 as clients name it; its first 256 bytes.
type HotKey = payload.HotKey

// NearVerdict is what the near cache means for a hot key.
type NearVerdict = payload.NearVerdict

// The verdicts.
const (
	KeyIsNear    NearVerdict = "near"
	KeyWouldGain NearVerdict = "would_gain"
)

// HotShardKey is a shard key.
type HotShardKey = payload.HotShardKey

// HotVnode is a vnode of the shard map.
type HotVnode = payload.HotVnode

// HotShard is what goes to one shard.
type HotShard = payload.HotShard

const (
	hotKeysPath  = "/hotkeys"
	hotKeysShown = 20
	hotKeysLimit = 100
)

// serveHotKeys is /hotkeys?n=20.
func (s *Server) serveHotKeys(w http.ResponseWriter, r *http.Request) {
	n := hotKeysShown
	if text := r.URL.Query().Get("n"); text != "" {
		var err error
		if n, err = strconv.Atoi(text); err != nil || n < 1 || n > hotKeysLimit {
			writeError(w, r, http.StatusBadRequest, "n is %q: it must be a number from 1 to %d", text, hotKeysLimit)
			return
		}
	}
	if s.current(w, r) == nil {
		return
	}
	h := s.deps.HotKeys(n)
	slices.SortFunc(h.Vnodes, func(a, b HotVnode) int { return cmp.Or(cmp.Compare(b.Rate, a.Rate), cmp.Compare(a.Vnode, b.Vnode)) })
	h.Keys, h.ShardKeys, h.Shards = append([]HotKey{}, h.Keys...), append([]HotShardKey{}, h.ShardKeys...), append([]HotShard{}, h.Shards...)
	h.Tags = append([]HotKey{}, h.Tags...)
	h.Vnodes = append([]HotVnode{}, h.Vnodes[:min(n, len(h.Vnodes))]...)
	writeJSON(w, r, h)
}
