package keycopy

import "ringside/internal/each"

const (
	// maxCount limits how long one command occupies a server, and how far a read overshoots when elements grow.
	maxCount = 1024
	// maxGrowth keeps a few small elements at the start from vouching for many.
	maxGrowth = 8
)

// A pager chooses how many elements to read next, so that a reply has about target bytes.
type pager struct {
	target int
	count  int
	total  int64 // bytes observed so far
}

// observe adapts count to a reply of so many elements and bytes.
func (p *pager) observe(elements, bytes int) {
	p.total += int64(bytes)
	p.count = min(p.count*maxGrowth, maxCount)
	if bytes > 0 {
		average := (bytes + elements - 1) / elements
		p.count = max(1, min(p.count, p.target/average))
	}
}

func sizeOf(words []string) int {
	return each.Sum(words, func(word string) int { return len(word) })
}
