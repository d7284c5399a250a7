package proxy

import (
	"bytes"
	"slices"
	"strconv"
)

// splitRule says how a command is divided among the servers of its keys, and how their replies are joined.
type splitRule struct {
	join joinKind
	// keys finds the keys of a call; false: this call cannot be divided.
	keys func(args [][]byte) (keyRun, bool)
}

// keyRun says where the keys of a call stand: at first, and then at every step-th argument before end. The arguments
// from end on are options, which every part gets.
type keyRun struct {
	first, end, step int
	counted          bool // their number stands before them
}

// partArgs returns the arguments, after the command's name, of the part of a call that has these keys and values. It
// may append to names.
func (k keyRun) partArgs(names, args [][]byte) [][]byte {
	if k.counted {
		names = slices.Insert(names, 0, strconv.AppendInt(nil, int64(len(names)/k.step), 10))
	}
	return append(names, args[k.end:]...)
}

// keysOf is splitRule.keys. The rule may be nil.
func (r *splitRule) keysOf(args [][]byte) (keyRun, bool) {
	if r == nil {
		return keyRun{}, false
	}
	return r.keys(args)
}

// onlyKeys finds the keys of MGET, DEL and their kin.
func onlyKeys(args [][]byte) (keyRun, bool) { return keyRun{first: 1, end: len(args), step: 1}, true }

// pairs finds the keys of MSET.
func pairs(args [][]byte) (keyRun, bool) {
	return keyRun{first: 1, end: len(args), step: 2}, len(args)%2 == 1
}

// countedPairs finds the keys of an MSETEX whose only option is an expiry. NX and XX are about all keys at once.
func countedPairs(args [][]byte) (keyRun, bool) {
	n, err := strconv.Atoi(string(args[1]))
	canonical := err == nil && args[1][0] >= '1' // Redis takes neither a sign nor a leading zero
	if !canonical || n > (len(args)-2)/2 {
		return keyRun{}, false
	}
	run := keyRun{first: 2, end: 2 + 2*n, step: 2, counted: true}
	options := args[run.end:]
	if len(options) == 0 {
		return run, true
	}
	switch string(bytes.ToLower(options[0])) {
	case "keepttl":
		return run, len(options) == 1
	case "ex", "px", "exat", "pxat":
		return run, len(options) == 2
	}
	return run, false
}
