// Package fleetinfo combines what several Redis servers say in INFO and CONFIG GET into what one server would say.
//
// Each field and setting that may be passed on is listed with its rule: amounts are summed, and of values that bear
// on the safety of data the least safe one counts. What is not listed is never passed on, so no password or path
// of a server reaches a client, and no address but those in the replication section.
//
// A value is known only if every server concerned has given it. Otherwise it is left out: a sum without one server
// would be taken for lost keys, or for a counter that was reset.
//
// All functions are pure.
package fleetinfo
