// Package nearcache has the parts of the near cache that do no I/O: the settings, the bounded store of copies, and the
// lease. The near cache serves hot keys from a sidecar's own memory. A sidecar serves its copies only within a short
// lease, and a write waits for that long before it replies, so no copy outlasts an acknowledged write.
//
// sidecar/proxy/near.go has the protocol that joins these parts, and docs/reference/caching.md says what users see.
//
// # Invariants
//
//   - A Store takes no more memory than its limit, and leaves no garbage.
//   - A key that is read once, as by a scan, is not admitted. A copy that is read outlives those that are not.
//   - A Lease covers a read only if the server has answered a request that was sent less than the lease before it.
//
// The package reads no clock. Times are durations since an instant that the caller chooses, on the monotonic clock.
package nearcache
