package keyspace

import "fmt"

// hiddenSeparator explains why a key that split has not claimed is refused nonetheless, or returns "". Such a key would
// name a row if a text field could contain the separator that follows it. As a plain key it would answer nil for a row
// that exists, and take writes that never reach the row.
func (k *Keyspace) hiddenSeparator(key []byte) (reason string) {
	if len(key) > MaxKeyLen {
		return ""
	}
	fit, field := k.fitLoosely(0, key[len(k.literals[0]):])
	if fit != fits || field < 0 {
		return ""
	}
	return fmt.Sprintf("field %s contains %q, the separator that follows it, so no key names such a row: "+
		"give the pattern another separator, or a plain key another prefix", k.Fields[field].Name, k.literals[field+1])
}

// looseFit is the result of fitLoosely.
type looseFit uint8

const (
	fits     looseFit = iota
	misfits           // a longer value of the text field before may fit
	hopeless          // a text field has tried every length; making an earlier one longer would only leave it fewer
)

// fitLoosely reports whether rest consists of the fields from i on, if texts may contain their separators, and returns
// the first field that does, or -1. It matches like a glob, so its time is at most quadratic, and it does not allocate.
func (k *Keyspace) fitLoosely(i int, rest []byte) (fit looseFit, field int) {
	if i == len(k.Fields) {
		if len(rest) > 0 {
			return misfits, -1
		}
		return fits, -1
	}
	first, separator := k.fieldEnd(rest, i, 0), len(k.literals[i+1])
	if t := k.Fields[i].Type; t != Text {
		if first < 0 || t.check(rest[:first]) != canonical {
			return misfits, -1
		}
		return k.fitLoosely(i+1, rest[first+separator:])
	}
	for end := k.fieldEnd(rest, i, 1); end >= 0; end = k.fieldEnd(rest, i, end+1) {
		switch fit, field := k.fitLoosely(i+1, rest[end+separator:]); {
		case fit == misfits:
		case end != first:
			return fit, i
		default:
			return fit, field
		}
	}
	return hopeless, -1
}

// fieldEnd returns the first place, not before from, where the value of field i can end, or -1.
func (k *Keyspace) fieldEnd(key []byte, i, from int) int {
	next := k.literals[i+1]
	switch {
	case from > len(key):
		return -1
	case next == "":
		return len(key)
	}
	at := indexString(key[from:], next)
	if at < 0 {
		return -1
	}
	return from + at
}
