package redisinfo

import (
	"fmt"
	"iter"
	"strconv"
	"strings"
)

// Fields yields the names and values of a reply to INFO. A section's heading is a name without a value.
func Fields(info string) iter.Seq2[string, string] {
	return func(yield func(name, value string) bool) {
		for line := range strings.Lines(info) {
			if name, value, _ := strings.Cut(strings.TrimSpace(line), ":"); name != "" && !yield(name, value) {
				return
			}
		}
	}
}

// Field returns the value of one field, or "" if there is none.
func Field(info, name string) string {
	for field, value := range Fields(info) {
		if field == name {
			return value
		}
	}
	return ""
}

// Number returns the value of an integer field, or 0 if there is none.
func Number(info, name string) int64 { return number(Field(info, name)) }

func number(text string) int64 {
	n, _ := strconv.ParseInt(text, 10, 64)
	return n
}

// Database is one line of INFO keyspace.
type Database struct {
	Keys    int64
	Expires int64 // of Keys, those with an expiry
	AvgTTL  int64 // of those, in milliseconds
}

// ParseDatabase parses a value such as "keys=5,expires=1,avg_ttl=0". It must begin with the number of keys.
func ParseDatabase(value string) (d Database, ok bool) {
	read, _ := fmt.Sscanf(value, "keys=%d,expires=%d,avg_ttl=%d", &d.Keys, &d.Expires, &d.AvgTTL)
	return d, read > 0
}

// Databases returns the databases by number; an empty one has no entry. If a line is malformed, it returns the others
// with an error, so that a caller does not take that database for empty.
func Databases(info string) (all map[int]Database, err error) {
	all = map[int]Database{}
	for name, value := range Fields(info) {
		digits, ok := strings.CutPrefix(name, "db")
		if !ok {
			continue
		}
		n, notNumber := strconv.ParseUint(digits, 10, 31)
		if notNumber != nil {
			continue
		}
		if d, ok := ParseDatabase(value); ok {
			all[int(n)] = d
		} else {
			err = fmt.Errorf("INFO gives no number of keys in %s:%s", name, value)
		}
	}
	return all, err
}
