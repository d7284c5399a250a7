package replicas

import (
	"errors"
	"log/slog"
	"strings"
	"time"

	"ringside/internal/pgpool"
	"ringside/internal/sql/wire"
	"ringside/shard"
	"ringside/sidecar/internal/sqlstats"
	"ringside/sidecar/pgwire/internal/backend"
	"ringside/sidecar/pgwire/internal/sqlpool"
	"ringside/sidecar/pgwire/internal/task"
)

// patience is how long a statement waits for a replica's replay and for a session there, together.
const patience = 20 * time.Millisecond

var errNoReplicas = errors.New("the shard has no replicas")

// Deps are the parts of the SQL port that a Reader uses.
type Deps struct {
	Runner *task.Runner
	Shards sqlpool.Shards // the primaries, which know their replicas
	Types  *backend.Types
	// Password is as in sqlpool.Deps.
	Password func(user string) (password string, ofClients bool)
	Log      *slog.Logger
}

// Query is one execution of a cacheable SELECT that needs one shard.
type Query struct {
	Task   *task.Task
	Memory backend.Memory
	Shard  string
	User   string
	// Translates says that the shard's OIDs are not those that the client knows.
	Translates bool
	// Settings give a transaction the client's role and settings.
	Settings []Step
	// Ownership fails unless the shard owns the statement's rows.
	Ownership []Step
	Premises  Premises
	// Stores says that the answer may fill the cache, so that the primary would have to confirm the definitions too.
	Stores bool

	Statement *wire.Statement
	Binding   *wire.Binding // nil: the statement is sent by the simple protocol
	Describes bool          // the answer begins with the portal's description
	Limit     uint32        // the most rows to fetch; 0: all
}

// Step is a statement of the sidecar's own, with the arguments of its Bind.
type Step struct {
	Statement *wire.Statement
	Arguments []byte
}

// Premises are the facts by which a statement was judged cacheable. *results.Premises is one.
type Premises interface {
	// AskDefinitions follows the statement in its session. Once that has answered, SameDefinitions reports whether the
	// statement's relations and functions were the judged ones.
	AskDefinitions(*backend.Backend)
	SameDefinitions() bool
	// AskSettings reads a session's settings. difference names one that may shape an answer otherwise than the
	// client's does on the primary, or is empty.
	AskSettings(*backend.Backend) (difference func() (string, error))
	// SettingsID is equal for statements for which AskSettings compares the same.
	SettingsID() [32]byte
	// StatementTimeout is the client's statement_timeout on the primary.
	StatementTimeout() string
}

// Answer is what a replica has sent for a Query.
type Answer struct {
	Messages []byte // those that follow BindComplete
	Rows     int
	// RoundTrip is the time from sending the statement to its answer.
	RoundTrip time.Duration
	// ServerTime is how long the replica has taken for what the primary would have done.
	ServerTime time.Duration
}

// Refusal is why the primary must run a statement.
type Refusal struct {
	Outcome sqlstats.ReplicaOutcome
	Replica string // empty if the cause is not one replica's
	Cause   error  // has no value of the statement
}

func (r *Refusal) Error() string {
	if r.Replica == "" {
		return shard.Cause(r.Cause)
	}
	return r.Replica + ": " + shard.Cause(r.Cause)
}

func (r *Refusal) Unwrap() error { return r.Cause }

// Reader runs statements on the replicas of all shards.
type Reader struct {
	deps     Deps
	pools    *sqlpool.Pools[*session] // by the replicas' names
	replicas map[string]*replica
	turn     int // counts through a shard's replicas
}

// New returns a Reader without sessions.
func New(cfg sqlpool.Config, deps Deps) *Reader {
	r := &Reader{deps: deps, replicas: map[string]*replica{}}
	r.pools = sqlpool.New(cfg, sqlpool.Deps[*session]{
		Loop: deps.Runner.Loop, Shards: budgets{deps.Shards}, Password: deps.Password, Attach: r.attach, Log: deps.Log,
	})
	return r
}

// RenewSessions has each session replaced as soon as no statement uses it.
func (r *Reader) RenewSessions() { r.pools.Renew() }

// Close closes the sessions.
func (r *Reader) Close() { r.pools.Close() }

// Wait returns when the goroutines of r have ended. It must be called after Close, and not on the loop.
func (r *Reader) Wait() { r.pools.Wait() }

// Run returns a replica's answer to q. The error is a *Refusal, unless the task was interrupted.
func (r *Reader) Run(q *Query) (Answer, error) {
	chosen, err := r.choose(q.Shard, q.User)
	if err != nil {
		return Answer{}, err
	}
	answer, err := chosen.run(q)
	if interruption := q.Task.Interrupted(); interruption != nil {
		return Answer{}, interruption
	}
	if err == nil || isReplicasFault(err) {
		chosen.source.Note(err)
	}
	if err != nil {
		return Answer{}, &Refusal{Outcome: outcomeOf(err), Replica: chosen.source.Name(), Cause: err}
	}
	return answer, nil
}

// isReplicasFault reports whether an operator should see an error as the replica's. A busy replica has no fault.
func isReplicasFault(err error) bool {
	_, ofStatement := errors.AsType[statementError](err)
	return !ofStatement && !errors.Is(err, errNoSession)
}

func outcomeOf(err error) sqlstats.ReplicaOutcome {
	switch {
	case errors.Is(err, pgpool.ErrBehind):
		return sqlstats.ReplicaBehind
	case errors.Is(err, errNoSession):
		return sqlstats.ReplicaUnavailable
	}
	return sqlstats.ReplicaFailed
}

// choose returns the replica whose turn it is, of those that are worth waiting for.
func (r *Reader) choose(shardName, user string) (*replica, error) {
	refusal := &Refusal{Outcome: sqlstats.ReplicaUnavailable, Cause: errNoReplicas}
	sources := budgets{r.deps.Shards}.replicasOf(shardName)
	for range sources {
		r.turn++
		candidate := r.replica(sources[r.turn%len(sources)])
		obstacle := candidate.obstacle(user)
		if obstacle == nil {
			return candidate, nil
		}
		refusal.Replica = candidate.source.Name()
		refusal.Cause = obstacle
	}
	return nil, refusal
}

// replica returns the loop's state of a source. It begins anew when a reload has given the name to another one.
func (r *Reader) replica(source pgpool.Replica) *replica {
	known := r.replicas[source.Name()]
	if known == nil || known.source != source {
		known = newReplica(source, r.deps.Runner, r.pools)
		r.replicas[source.Name()] = known
	}
	return known
}

// budgets finds the budgets of replicas by their names. It implements sqlpool.Shards.
type budgets struct{ primaries sqlpool.Shards }

func (b budgets) Clients(name string) (*pgpool.Clients, error) {
	for _, source := range b.replicasOf(shardOf(name)) {
		if source.Name() == name {
			return source.Clients(), nil
		}
	}
	return nil, &shard.DownError{Shard: name, Err: errNoReplicas}
}

func (b budgets) replicasOf(shardName string) []pgpool.Replica {
	primary, err := b.primaries.Clients(shardName)
	if err != nil {
		return nil
	}
	return primary.Replicas()
}

// shardOf returns the shard of a replica, whose name is SHARD/replicaN.
func shardOf(replicaName string) string {
	name, _, _ := strings.Cut(replicaName, "/")
	return name
}
