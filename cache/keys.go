package cache

import (
	"context"
	"strings"

	"github.com/redis/go-redis/v9"
)

// ownNames begin the names that ringside makes on a cache server, beside those of entries.
var ownNames = [...]string{
	"ring", "ready", "founding", "writable", "driver:", "carry:", "closed:", "carrying:", "copy:", "copied:", "stage:",
}

// IsOwn reports whether ringside has made the key of that name. An application may have used the Prefix before
// ringside came.
func IsOwn(name string) bool {
	rest, ok := strings.CutPrefix(name, Prefix)
	if !ok {
		return false
	}
	for _, own := range ownNames {
		if rest == own || strings.HasSuffix(own, ":") && strings.HasPrefix(rest, own) {
			return true
		}
	}
	_, _, _, entry := ParseName(name)
	return entry
}

// scanPage is the COUNT of a SCAN.
const scanPage = 1000

// EachPage goes through the names on a server that match a pattern (empty: all), until visit returns false or an error.
func EachPage(ctx context.Context, c redis.Cmdable, pattern string, visit func(names []string) (bool, error)) error {
	for cursor := uint64(0); ; {
		names, next, err := c.Scan(ctx, cursor, pattern, scanPage).Result()
		if err != nil {
			return err
		}
		if more, err := visit(names); err != nil || !more || next == 0 {
			return err
		}
		cursor = next
	}
}

// countedKeys is after how many names CountKeys takes the rest for keys of applications.
const countedKeys = 100_000

// CountKeys returns how many keys of database 0 are not ringside's own. 0 is exact; a large number is an upper bound.
func CountKeys(ctx context.Context, c redis.Cmdable) (int64, error) {
	var seen, keys int64
	enough := func() bool { return keys > 0 && seen >= countedKeys }
	err := EachPage(ctx, c, "", func(names []string) (bool, error) {
		for _, name := range names {
			if seen++; !IsOwn(name) {
				keys++
			}
		}
		return !enough(), nil
	})
	if err != nil || !enough() {
		return keys, err
	}
	size, err := c.DBSize(ctx).Result()
	return max(keys, size-(seen-keys)), err
}

// DeleteEntries deletes all copies of rows from a server. A cluster does so when it first takes a server in: another
// cluster may have left entries there whose names are also this one's.
func DeleteEntries(ctx context.Context, c redis.Cmdable) error {
	return EachPage(ctx, c, Prefix+"[0-9]*", func(names []string) (bool, error) {
		var entries []string
		for _, name := range names {
			if _, _, _, ok := ParseName(name); ok {
				entries = append(entries, name)
			}
		}
		if len(entries) == 0 {
			return true, nil
		}
		return true, c.Unlink(ctx, entries...).Err()
	})
}
