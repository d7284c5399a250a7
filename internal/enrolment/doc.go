// Package enrolment has what a topology records of cached results: the cached tables, their keyed columns, and the last
// flushes. It is pure. Package topology has aliases of the types that were released there.
package enrolment
