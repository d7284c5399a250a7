package shard

// Probe is a question that is asked together with one poll of a shard's view, so that it costs neither a session nor a
// statement of its own.
type Probe struct {
	// SQL is a scalar expression of type text. It must work behind a transaction pooler. Its parameters are Args.
	SQL  string
	Args []string
	// Answer is given the value of SQL, empty for null, or the reason why there is none. It must not block.
	Answer func(value string, err error)
}
