package fleetinfo

import (
	"fmt"
	"strconv"

	"ringside/internal/redisinfo"
)

// Keyspace is one line of INFO keyspace.
type Keyspace redisinfo.Database

const keyspaceFormat = "keys=%d,expires=%d,avg_ttl=%d"

// String is the line without the database's name.
func (k Keyspace) String() string { return fmt.Sprintf(keyspaceFormat, k.Keys, k.Expires, k.AvgTTL) }

// Keyspace returns what INFO says of one database; false: nothing. An empty database has no line in the section.
func (f Fields) Keyspace(db int) (k Keyspace, known bool) {
	line, ok := f["db"+strconv.Itoa(db)]
	if !ok {
		_, known = f["# Keyspace"]
		return Keyspace{}, known
	}
	d, ok := redisinfo.ParseDatabase(line)
	return Keyspace(d), ok
}

// Without takes keys away, of which expires are known to have an expiry. They were counted a moment later than k, so
// they may be more than it has.
func (k Keyspace) Without(keys, expires int64) Keyspace {
	k.Keys = max(k.Keys-keys, 0)
	if k.Expires = min(max(k.Expires-expires, 0), k.Keys); k.Expires == 0 {
		k.AvgTTL = 0
	}
	return k
}

// Plus adds another server's part of the database.
func (k Keyspace) Plus(o Keyspace) Keyspace {
	both := Keyspace{Keys: k.Keys + o.Keys, Expires: k.Expires + o.Expires}
	if both.Expires > 0 {
		lives := float64(k.AvgTTL)*float64(k.Expires) + float64(o.AvgTTL)*float64(o.Expires)
		both.AvgTTL = int64(lives / float64(both.Expires))
	}
	return both
}
