package cachepolicy

import "time"

const (
	// DefaultResultTTL is the life of a cached result, unless postgres.result_ttl gives another. A result gets a longer
	// one only while its cache server has memory to spare.
	DefaultResultTTL = 10 * time.Minute
	// FollowedResultTTL is the postgres.result_ttl that ringside init proposes where direct writes are followed. There a
	// result's age has no bearing on whether it is right.
	FollowedResultTTL = 6 * time.Hour
)
