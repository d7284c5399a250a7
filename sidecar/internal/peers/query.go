package peers

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"time"

	"ringside/membership"
)

// Topic says what a query is about. The numbers travel in gossip, so they never change.
type Topic byte

// The topics.
const (
	TopicProblems Topic = 1 // what is wrong, as each sidecar sees it
	TopicFigures  Topic = 2 // each sidecar's traffic
	TopicLoad     Topic = 3 // the load that each sidecar puts on the shards
	TopicSQL      Topic = 4 // a message from one SQL endpoint to all

	TopicStatements Topic = 5 // the shapes of each sidecar's SQL statements
	TopicUsage      Topic = 6 // each sidecar's commits and hits of the cached tables
	TopicForms      Topic = 7 // the forms of each sidecar's queries
	TopicSQLClients Topic = 8 // the SQL client that has a process id, or the clients that a cut-over waits for
	TopicShards     Topic = 9 // the shards that each sidecar reaches

	TopicAddresses Topic = 10 // the digests of the addresses with which each sidecar serves the cluster
)

// longestQuery bounds a query whose context does not.
const longestQuery = 5 * time.Second

// Query is a question of type Q that any sidecar can put to all, and that each answers with an A. Both travel as JSON,
// so that builds can add fields. It costs two TCP connections for each sidecar: ask on demand, not periodically from
// every sidecar. Safe for concurrent use.
type Query[Q, A any] struct {
	peers  *Peers
	topic  Topic
	answer func(Q) A
}

// NewQuery makes this sidecar answer a topic with answer, which must return soon, and which several goroutines may
// call at once. Call it once for each topic, before Run.
func NewQuery[Q, A any](p *Peers, topic Topic, answer func(Q) A) *Query[Q, A] {
	if p.answers[topic] != nil {
		panic(fmt.Sprintf("peers: topic %d has two queries", topic))
	}
	p.answers[topic] = func(encoded []byte) []byte {
		var question Q
		if json.Unmarshal(encoded, &question) != nil {
			return nil
		}
		reply, err := json.Marshal(answer(question))
		if err != nil {
			return nil // the asking sidecar counts this one as silent
		}
		return reply
	}
	return &Query[Q, A]{peers: p, topic: topic, answer: answer}
}

// Ask puts the question to all live sidecars, this one included, and waits until all have answered or ctx ends. It
// returns the answers by name, and the sorted names of the others. A sidecar that KnowsQueries denies is among those,
// and is not waited for.
func (q *Query[Q, A]) Ask(ctx context.Context, question Q) (answers map[string]A, silent []string) {
	ctx, cancel := context.WithTimeout(ctx, longestQuery)
	defer cancel()
	answers = map[string]A{q.peers.name: q.answer(question)}
	var others, asked []string
	for _, m := range q.peers.Members() {
		if m.State != membership.Alive || m.Self {
			continue
		}
		if others = append(others, m.Name); KnowsQueries(m) && (q.topic != TopicSQL || m.Meta.SQL) {
			asked = append(asked, m.Name)
		}
	}
	maps.Copy(answers, q.askOnly(ctx, asked, question))
	for _, name := range others {
		if _, answered := answers[name]; !answered {
			silent = append(silent, name)
		}
	}
	return answers, silent
}

// askOnly returns the answers of the named peers. ctx must be bounded.
func (q *Query[Q, A]) askOnly(ctx context.Context, names []string, question Q) map[string]A {
	encoded, err := json.Marshal(question)
	if err != nil {
		return nil
	}
	answers := map[string]A{}
	for name, reply := range q.peers.Query(ctx, names, byte(q.topic), encoded) {
		var answer A
		if json.Unmarshal(reply, &answer) == nil {
			answers[name] = answer
		}
	}
	return answers
}

// KnowsQueries reports whether a sidecar's build answers queries. A build that knows no cluster formats does not.
func KnowsQueries(m membership.Member) bool { return m.Meta.NewestFormat > 0 }

func (p *Peers) answer(topic byte, question []byte) []byte {
	if answer := p.answers[Topic(topic)]; answer != nil {
		return answer(question)
	}
	return nil
}
