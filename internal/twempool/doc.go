// Package twempool places keys exactly as a pool of twemproxy does, so that both proxies can serve one set of Redis
// servers at once. It hashes a key's tag, or else the whole key, to 32 bits. The pool's distribution turns that number
// into a server, which is called a member of the pool. No member is ever ejected. All functions are pure.
//
// A Pool is the part of a topology that places database 0 in this way, until `ringside cache adopt` has moved the
// database onto the ring.
//
// # Leaving the pool
//
// A key's member has nothing to do with its vnode, so the keys leave the pool member by member. Each member is the
// source of a hand-over, which takes its keys to the owners of their vnodes. All members give and get keys at the same
// time, and hold the copies beside their own keys until the switch. To bound that memory, the vnodes are divided into
// Parts, and one hand-over moves only one part. Each part of a member is in one of three states:
//
//	held     the member serves its keys
//	moving   the hand-over decides who serves them; if that is cancelled, the part is held again
//	moved    the ring places them
//
// The topology drops the pool when all parts of all members have moved. Package keyplace applies these rules to keys.
package twempool
