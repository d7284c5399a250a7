package pgpool

import "time"

// controlWait bounds the wait of Control work for a session, over all its attempts. While a server is silent, hanging
// connections occupy its connect permits, so that the attempts of one caller may be refused for the whole outage.
const controlWait = 20 * time.Second

// Class says what a session is wanted for, which decides the caller's place in the queue and when it is shed.
//
//	class       place       queue is full   waits at most    while the pool refuses
//	Request     by arrival  shed            QueueWait        refused
//	Batch       by arrival  waits           QueueWait        refused
//	Control     first       waits           controlWait      admitted
//	Background  none        shed            does not wait    refused
type Class uint8

const (
	// Request is work that one client waits for.
	Request Class = iota
	// Batch is one statement on behalf of many clients. The caller has accepted them into a bounded queue of its own,
	// so a full queue does not shed it. Its context's deadline should be QueueWait after the first of those clients
	// arrived: the pool takes that arrival for the batch's.
	Batch
	// Control is the sidecar's own work. It is admitted while the pool refuses, because it is how the sidecar finds out
	// that a server is back.
	Control
	// Background is work that no client waits for, such as a refresh ahead of time. It is admitted only while the queue
	// is empty and fewer than half of the permits are in use.
	Background
)

// servesClients reports whether a client waits for work of this class.
func (c Class) servesClients() bool { return c == Request || c == Batch }

// admitsBackground decides whether Background work may have a permit.
func admitsBackground(inUse, capacity, waiting int) bool {
	return waiting == 0 && inUse < (capacity+1)/2
}
