package ids

import "time"

const (
	// lifetime is how long the values of a block may be handed out.
	lifetime = time.Second
	// maxBlock bounds the values that a draw adds for later requests, however large the sequence's CACHE is.
	maxBlock = 10_000
)

// block is the values of one sequence that are drawn and not handed out, in the order of drawing.
type block struct {
	values  []int64
	expires time.Time
}

// take moves values to dst until that has n, and discards those that accept refuses.
func (b *block) take(dst []int64, n int, accept func(int64) bool, now time.Time) []int64 {
	if !now.Before(b.expires) {
		b.values = nil
	}
	for ; len(b.values) > 0 && len(dst) < n; b.values = b.values[1:] {
		if accept(b.values[0]) {
			dst = append(dst, b.values[0])
		}
	}
	return dst
}
