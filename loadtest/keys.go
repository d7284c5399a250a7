package loadtest

import (
	"fmt"
	"strconv"
	"strings"
)

// Keys are the keys that are asked for: a pattern with a number in it, from 1 to Count.
type Keys struct {
	Prefix, Suffix string
	Count          int
}

// ParseKeys reads a pattern such as user:{id}.
func ParseKeys(pattern string, count int) (Keys, error) {
	prefix, rest, opened := strings.Cut(pattern, "{")
	name, suffix, closed := strings.Cut(rest, "}")
	if !opened || !closed || name == "" || strings.ContainsAny(suffix, "{}") || strings.Contains(name, "{") {
		return Keys{}, fmt.Errorf("the key pattern is %q: it must have one {id}, for which numbers from 1 on are put, such as user:{id}", pattern)
	}
	return Keys{prefix, suffix, count}, nil
}

// Append adds the key with this number.
func (k Keys) Append(dst []byte, id uint32) []byte {
	dst = append(dst, k.Prefix...)
	dst = strconv.AppendUint(dst, uint64(id), 10)
	return append(dst, k.Suffix...)
}

// Name is the key with this number.
func (k Keys) Name(id uint32) string { return string(k.Append(nil, id)) }
