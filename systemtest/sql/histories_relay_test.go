package sql

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"sync"
	"testing"
	"time"

	"ringside/internal/rig"
)

// A commitMessage is one step of a commit, as a relay before a shard or a cache server recognizes it.
type commitMessage struct {
	name    string
	pattern *regexp.Regexp
	longest time.Duration // of its delays
}

const (
	shortDelay = 10 * time.Millisecond
	// longDelay is for steps during which a commit is partly visible. Other clients need time for several statements.
	longDelay = 80 * time.Millisecond
)

var commitMessages = []commitMessage{
	{"the checks", regexp.MustCompile(`ringside\.prepare_commit\(`), shortDelay},
	{"the write intent", writerScriptCall(3), shortDelay},
	{"the record of the decision", regexp.MustCompile(`ringside\.decide\(`), shortDelay},
	{"PREPARE TRANSACTION", regexp.MustCompile(`prepare transaction '`), shortDelay},
	{"the deciding COMMIT", regexp.MustCompile(`; commit\x00`), shortDelay},
	{"COMMIT PREPARED", regexp.MustCompile(`commit prepared '`), longDelay},
	{"the invalidation", writerScriptCall(1), longDelay},
	{"the COMMIT of a shard without changes", regexp.MustCompile(`Q\x00\x00\x00\x0bcommit\x00`), shortDelay},
}

// writerScriptCall matches a script with one key and so many arguments, the first of which is a writer's cache.Token.
func writerScriptCall(arguments int) *regexp.Regexp {
	const call = `\*%d\r\n\$7\r\nEVALSHA\r\n\$40\r\n\w+\r\n\$1\r\n1\r\n\$\d+\r\n.*\r\n\$16\r\n`
	return regexp.MustCompile(fmt.Sprintf(call, 4+arguments))
}

// A commitDelayer delays one step of all commits at a time. Each message gets a delay of its own, so the servers take
// the step in any order.
type commitDelayer struct {
	mu      sync.Mutex // guards the following
	random  *rand.Rand
	step    *commitMessage // nil: none
	delayed map[string]int // the number of messages, by the step's name
}

func newCommitDelayer(seed uint64) *commitDelayer {
	return &commitDelayer{random: rand.New(rand.NewPCG(seed, 0)), delayed: map[string]int{}}
}

func (d *commitDelayer) tap() (toServer, toClient rig.Copier) {
	return rig.Observe(func(chunk []byte) error {
		time.Sleep(d.delayOf(chunk))
		return nil
	}), nil
}

func (d *commitDelayer) delayOf(chunk []byte) time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.step == nil || !d.step.pattern.Match(chunk) {
		return 0
	}
	d.delayed[d.step.name]++
	return d.step.longest / time.Duration(pick(d.random, 1, 1, 2, 8))
}

func (d *commitDelayer) setStep(step *commitMessage) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.step = step
}

// eachStep calls run once for each step, which is delayed meanwhile. It stops when the test has failed.
func (d *commitDelayer) eachStep(t *testing.T, run func(step string)) {
	defer d.setStep(nil)
	for _, step := range commitMessages {
		if t.Failed() {
			return
		}
		d.setStep(&step)
		run(step.name)
	}
}

// wantEachDelayed fails unless each step has been delayed since the last call.
func (d *commitDelayer) wantEachDelayed(t *testing.T) {
	d.mu.Lock()
	defer d.mu.Unlock()
	t.Logf("delayed messages: %v", d.delayed)
	for _, step := range commitMessages {
		if d.delayed[step.name] == 0 {
			t.Errorf("no relay has delayed %s: no message matches %s", step.name, step.pattern)
		}
	}
	clear(d.delayed)
}
