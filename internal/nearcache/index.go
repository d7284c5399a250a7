package nearcache

// index maps hashes to locations, by linear probing. Unlike a Go map it leaves no garbage under churn, and its size is
// known. The zero value is empty.
type index struct {
	slots memory // words of hash<<32 | location, or 0; their number is a power of two, and at least twice n
	n     int
}

const minSlots = 512 // one page

// find returns the slot that has a hash, or else the free one that it would get, and its word. A hash is never 0.
func (x *index) find(hash uint32) (i int, word uint64) {
	mask := x.slots.words() - 1
	for i = int(hash) & mask; ; i = (i + 1) & mask {
		if word = x.slots.word(i); word == 0 || uint32(word>>32) == hash {
			return i, word
		}
	}
}

func (x *index) get(hash uint32) (location uint32, ok bool) {
	if x.n == 0 {
		return 0, false
	}
	_, word := x.find(hash)
	return uint32(word), word != 0
}

// set adds a hash, for which reserve has made room, or changes its location.
func (x *index) set(hash, location uint32) {
	i, word := x.find(hash)
	if word == 0 {
		x.n++
	}
	x.slots.setWord(i, uint64(hash)<<32|uint64(location))
}

// remove takes out a hash that is there. The entries that had to pass its slot move up, so no tombstone is needed.
func (x *index) remove(hash uint32) {
	mask := x.slots.words() - 1
	gap, _ := x.find(hash)
	for i := (gap + 1) & mask; x.slots.word(i) != 0; i = (i + 1) & mask {
		if word := x.slots.word(i); (i-int(word>>32))&mask >= (i-gap)&mask {
			x.slots.setWord(gap, word)
			gap = i
		}
	}
	x.slots.setWord(gap, 0)
	x.n--
}

// reserve makes room for one more hash, and reports whether there was memory for that.
func (x *index) reserve() bool {
	if 2*(x.n+1) <= x.slots.words() {
		return true
	}
	grown := index{slots: allocate(indexSize(x.n + 1))}
	if grown.slots == nil {
		return false
	}
	for i := range x.slots.words() {
		if word := x.slots.word(i); word != 0 {
			grown.set(uint32(word>>32), uint32(word))
		}
	}
	x.slots.free()
	*x = grown
	return true
}

// indexSize returns how many bytes an index of n hashes takes.
func indexSize(n int) int {
	slots := minSlots
	for slots < 2*n {
		slots *= 2
	}
	return slots * wordSize
}
