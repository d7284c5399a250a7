// Package keyplace says where the plain keys of database 0 are by one topology. That is the owner of a key's vnode,
// except while the topology has a pool of twemproxy; see package twempool.
package keyplace
