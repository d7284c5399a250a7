package proxy

import (
	"bytes"

	"ringside/resp"
	"ringside/ring"
)

const errSortPattern = resp.Refusal("CROSSSLOT BY and GET of SORT read keys that may lie elsewhere: put the key's {tag} before the * of the pattern")

// sortsElsewhere reports whether a SORT reads keys, made from the patterns of BY and GET, that need not be in the unit.
// The server would take those that lie elsewhere for missing and sort wrongly without a word.
func (w *worker) sortsElsewhere(args [][]byte, at unit) bool {
	for i := 2; i+1 < len(args); i++ {
		switch {
		case bytes.EqualFold(args[i], []byte("limit")):
			i += 2
		case bytes.EqualFold(args[i], []byte("store")):
			i++
		case bytes.EqualFold(args[i], []byte("by")), bytes.EqualFold(args[i], []byte("get")):
			i++
			if !w.patternStays(args[i], at) {
				return true
			}
		}
	}
	return false
}

// patternStays reports whether all keys that a pattern makes are in the unit: its {tag} is closed before the element is
// put in. A pattern without a star makes no key.
func (w *worker) patternStays(pattern []byte, at unit) bool {
	star := bytes.IndexByte(pattern, '*')
	if star < 0 {
		return true
	}
	fixed := pattern[:star]
	hasTag := len(ring.CacheKey(fixed)) < len(fixed)
	if pool := w.routes.keys.Pool(); pool != nil {
		hasTag = hasTag && len(pool.Placement().Hashed(fixed)) < len(fixed)
	}
	return hasTag && w.route(fixed).unit == at
}
