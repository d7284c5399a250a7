// Package panics confines a panic to the client or the request that met it.
//
// An Error keeps the stack on which the panic began, however often it is raised again on other goroutines. The code
// that can end the affected work recovers it and gives it to a Reporter. To the shards and the cache servers that work
// then looks like that of a killed sidecar, which every protocol allows for.
//
// The runtime's fatal errors, such as a stack overflow, cannot be recovered. Each recursive decoder bounds its depth.
package panics
