package keys

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"ringside/internal/rig"
)

const jobs = 6000

// A worker is a program of testdata that queues the jobs and runs them. Its arguments are the sidecar's address and the
// number of jobs. Each line of its input raises the number of jobs that it may run; at the end of the input it waits
// until the library has finished them, and exits. It prints "queued", then "ran ID DATA" for each job, and last
// "completed N", by the library's own count. Every other line is a complaint of the library.
type worker struct {
	t     *testing.T
	input io.WriteCloser
	// finish closes the input, and returns how the program has ended.
	finish func() error

	mu    sync.Mutex // guards the following
	ran   []string
	other []string
}

func startWorker(t *testing.T, command ...string) *worker {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), command[0], command[1:]...)
	input, err := cmd.StdinPipe()
	rig.Must(t, err)
	output, err := cmd.StdoutPipe()
	rig.Must(t, err)
	cmd.Stderr = cmd.Stdout
	rig.Must(t, cmd.Start())
	w := &worker{t: t, input: input}
	var reading sync.WaitGroup
	reading.Go(func() { w.read(output) })
	w.finish = sync.OnceValue(func() error {
		err := input.Close()
		reading.Wait()
		return errors.Join(err, cmd.Wait())
	})
	t.Cleanup(func() {
		if err := w.finish(); t.Failed() {
			t.Logf("the worker has run %d jobs, ended with %v, and printed: %s", len(w.ran), err, few(w.other))
		}
	})
	rig.Await(t, "the jobs are queued", func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		return len(w.other) > 0
	})
	return w
}

func (w *worker) read(output io.Reader) {
	for lines := bufio.NewScanner(output); lines.Scan(); {
		w.mu.Lock()
		if job, ok := strings.CutPrefix(lines.Text(), "ran "); ok {
			w.ran = append(w.ran, job)
		} else {
			w.other = append(w.other, lines.Text())
		}
		w.mu.Unlock()
	}
}

func (w *worker) count() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.ran)
}

// allow lets the worker run until it has run total jobs, and returns when it has run atLeast.
func (w *worker) allow(total, atLeast int) {
	w.t.Helper()
	_, err := fmt.Fprintln(w.input, total)
	rig.Must(w.t, err)
	for n := w.count(); n < atLeast; n = w.count() {
		rig.Await(w.t, fmt.Sprint("the worker has run more jobs than ", n), func() bool { return w.count() > n })
	}
}

// runJobsThroughTwoHandOvers drains the server of a tag and brings it back. The worker gets half of the jobs for each
// change, in portions: however fast it is, it runs jobs during the copy, into the hold, and after the switch.
func runJobsThroughTwoHandOvers(t *testing.T, tag string, command ...string) {
	c := startCluster(t, layout{servers: 3, sidecars: 2})
	fill(t, c.asked.Client, manyKeys, 0)
	home := c.owner(tag)
	w := startWorker(t, append(command, c.Sidecars[1].Redis, strconv.Itoa(jobs))...)

	for i, weight := range []string{"0", "1"} {
		done, half := i*jobs/2, (i+1)*jobs/2
		source := c.owner(tag)
		var atSwitch atomic.Int64
		source.filters.add(func(command []string) {
			if sealed.reached(source, command) {
				atSwitch.Store(int64(w.count()))
			}
		})
		halfway, copied := c.trapAt(copying), c.trapAt(beforeHold, source)

		change := c.asked.Begin("cache", "weight", home.name, weight, "--wait")
		halfway.await()
		w.allow(done+200, done+200)
		halfway.release()
		copied.await()
		w.allow(half, done+300)
		copied.release()
		change().Succeeds()

		if n := int(atSwitch.Load()); n < done+300 || n >= half {
			t.Fatalf("the worker had run %d jobs at the switch, want from %d to below %d", n, done+300, half)
		}
		w.allow(half, half)
		if len(source.keys("*{"+tag+"}*")) > 0 {
			t.Fatalf("the queue has not left %s", source.name)
		}
	}

	rig.Must(t, w.finish())
	want := make([]string, jobs)
	for n := range want {
		want[n] = fmt.Sprintf("job-%d data-%d", n, n)
	}
	wantSameKeys(t, "the jobs that ran", w.ran, want)
	if got, want := strings.Join(w.other, "\n"), fmt.Sprint("queued\ncompleted ", jobs); got != want {
		t.Errorf("the worker printed %.2000q, want %q", got, want)
	}
	c.wantTidy()
	c.asked.Run("status").Succeeds("all is well")
}

// P9: all keys of a tag change their owner at one instant. BullMQ's scripts use keys that they do not declare.
func TestBullMQRunsEachJobOnce(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	dir := rig.NodeProject(t, "testdata/bullmq")
	runJobsThroughTwoHandOvers(t, "bull", "node", filepath.Join(dir, "worker.mjs"))
}

// The same for asynq, whose tag is the name of the queue.
func TestAsynqRunsEachTaskOnce(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	runJobsThroughTwoHandOvers(t, "default", rig.Build(t, "keys-asynq-worker", "testdata/asynq"))
}
