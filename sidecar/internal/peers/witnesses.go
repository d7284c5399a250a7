package peers

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"
)

const (
	// topicShardsByPacket is TopicShards in the range of topics that membership sends as packets.
	topicShardsByPacket = 128 + TopicShards
	// packetRevision is the first revision that answers topicShardsByPacket.
	packetRevision = 3
)

// askFunc returns the answers of the named peers. It returns when all have answered, or ctx ends.
type askFunc func(ctx context.Context, names []string) map[string]shardAges

// witnessAsker asks witnesses by packets, because all sidecars ask while a shard is down, and new connections would
// take the processor time that the recovery needs. Only older builds are asked over a connection from the start.
//
// Lost packets must not hide the one witness that reaches the shard. If many witnesses are silent, this sidecar counts
// as cut off anyway. If so few are that it would not, they are asked over a connection too.
type witnessAsker struct{ byPacket, byStream askFunc }

func newWitnessAsker(p *Peers, answer func() shardAges) witnessAsker {
	asker := func(topic Topic) askFunc {
		q := NewQuery(p, topic, func(struct{}) shardAges { return answer() })
		return func(ctx context.Context, names []string) map[string]shardAges {
			return q.askOnly(ctx, names, struct{}{})
		}
	}
	return witnessAsker{byPacket: asker(topicShardsByPacket), byStream: asker(TopicShards)}
}

// ask returns the answers that the witnesses, which are in r, give within witnessTimeout.
func (w witnessAsker) ask(ctx context.Context, r roster, witnesses []string) map[string]shardAges {
	var asking sync.WaitGroup
	defer asking.Wait()
	ctx, cancel := context.WithTimeout(ctx, witnessTimeout)
	defer cancel()
	replies := make(chan map[string]shardAges, 2*len(witnesses))
	start := func(ask askFunc, name string) { asking.Go(func() { replies <- ask(ctx, []string{name}) }) }

	var onlyByPacket []string // and still silent
	for _, name := range witnesses {
		if r[name].Meta.Revision < packetRevision {
			start(w.byStream, name)
			continue
		}
		start(w.byPacket, name)
		onlyByPacket = append(onlyByPacket, name)
	}
	answers := map[string]shardAges{}
	halfTime, overdue := time.After(witnessTimeout/2), false
	for len(answers) < len(witnesses) {
		select {
		case reply := <-replies:
			maps.Copy(answers, reply)
		case <-halfTime:
			overdue = true
		case <-ctx.Done():
			return answers
		}
		onlyByPacket = slices.DeleteFunc(onlyByPacket, func(name string) bool {
			_, answered := answers[name]
			return answered
		})
		if overdue && !r.mostlyLost(len(witnesses), len(witnesses)-len(answers)) {
			for _, name := range onlyByPacket {
				start(w.byStream, name)
			}
			onlyByPacket = nil
		}
	}
	return answers
}
