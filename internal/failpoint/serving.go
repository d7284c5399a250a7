package failpoint

// The points at which a test injects a panic. Most are on an event loop, so an Order for them must not wait.
const (
	RedisSending  Point = "redis sending"  // a shared connection expects the reply to a command that is not written yet
	RedisReplied  Point = "redis replied"  // a reply is matched with its request
	RedisReceived Point = "redis received" // a cache server's input is not parsed yet
	RedisMissed   Point = "redis missed"   // a goroutine is about to read rows
	Querying      Point = "querying"       // a batch of loads has a session
	SQLLogin      Point = "sql login"      // a client has authenticated
	SQLPlanning   Point = "sql planning"   // in a worker's coroutine
	SQLParsing    Point = "sql parsing"    // in a function that a worker has offloaded
	SQLCalledBack Point = "sql called"     // in the coroutine, while such a function waits for it
	SQLReceived   Point = "sql received"   // a session's input is not parsed yet
)

// Injected begins the value of a panic that an Order has asked for.
const Injected = "failpoint "
