// Package panics confines a panic to the client or the request that met it.
//
// An Error keeps the stack on which the panic began, however often it is raised again on other goroutines. The code
// that can end the affected work recovers it and gives it to a Reporter. To the shards and the cache servers that work
// then looks like that of a killed sidecar, which every protocol allows for.
//
// The effect of a panic depends on where it happens:
//
//   - In a SQL statement, the client is disconnected and its sessions end. After the error 08007, its transaction may
//     be committed.
//   - In a Redis command, the client is disconnected. Other requests of its loop at the cache servers may get
//     CACHEDOWN.
//   - In a load of rows, the reads that share the load get ERR.
//   - Elsewhere on an event loop, that loop's clients are disconnected, except ordinary idle ones.
//   - In background work, or while a topology is adopted, the process ends.
//
// The runtime's fatal errors, such as a stack overflow, cannot be recovered. Each recursive decoder bounds its depth.
package panics
