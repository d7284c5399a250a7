// Package vnodetable maps vnodes to values in as few bits as the number of distinct values allows.
//
// Every request reads such tables at a random index, so their size decides whether the processor's caches hold them.
// The owners among three servers take 16 KiB here, and 128 KiB in the topology's own table.
package vnodetable
