package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"ringside/internal/local/realpg"
	"ringside/internal/rig/internal/slots"
)

// By default the race detector sleeps for a second at exit, and maps its shadow memory anew for each allocation above a
// few kilobytes, which then costs page faults.
const detectorOptions = "GORACE=atexit_sleep_ms=0 clear_shadow_mmap_threshold=16777216"

// A run owns a directory with the slots, their servers and the programs under test.
type run struct {
	tier    tier
	flags   []string // for each test binary
	journal *journal

	dir     slots.Dir
	servers []*realpg.Server
}

// all runs the suites, each as soon as a slot is free, and prints each result when it is there.
func (r *run) all(ctx context.Context, suites []suite) (results []result, err error) {
	defer func() { err = errors.Join(err, r.close()) }()
	if err := r.open(ctx, suites); err != nil {
		return nil, err
	}
	queue := make(chan suite, len(suites))
	for _, s := range suites {
		queue <- s
	}
	close(queue)
	// The runner gives up no slot while a suite waits. So packages go before further parallel tests, and the run does
	// not end with one package that runs its tests in sequence.
	releases := map[int]func(){}
	for range slots.Count() {
		slot, release, err := r.dir.TryAcquire() // no test runs yet, so all are free
		if err != nil {
			return nil, err
		}
		releases[slot] = release
	}
	var (
		running sync.WaitGroup
		mu      sync.Mutex
	)
	for slot, release := range releases {
		running.Go(func() {
			defer release()
			for s := range queue {
				res := r.one(ctx, s, slot)
				if ctx.Err() != nil {
					return
				}
				r.journal.suiteEnded(res)
				mu.Lock()
				results = append(results, res)
				res.print(os.Stdout, r.verbose())
				mu.Unlock()
			}
		})
	}
	running.Wait()
	return results, ctx.Err()
}

func (r *run) open(ctx context.Context, suites []suite) error {
	dir, err := os.MkdirTemp("", "ringside-run-")
	if r.dir = slots.Dir(dir); err != nil || r.tier == fast {
		return err
	}
	if slices.ContainsFunc(suites, func(s suite) bool { return drivesProgram(s.dir) }) {
		if err := r.buildPrograms(); err != nil {
			return err
		}
	}
	if err := os.Setenv(realpg.TemplatesVar, dir); err != nil {
		return err
	}
	for slot := range slots.Count() {
		server, err := realpg.Start(ctx, realpg.Options{Dir: r.dir.Postgres(slot), Settings: realpg.TestSettings(nil)})
		if err != nil {
			return err
		}
		r.servers = append(r.servers, server)
	}
	return nil
}

func (r *run) buildPrograms() error {
	_, err := r.dir.Build(slots.Program, "cmd/ringside")
	if err == nil && r.tier != standard {
		_, err = r.dir.Build(slots.FailingProgram, "cmd/ringside", "-tags=failpoint")
	}
	return err
}

func (r *run) verbose() bool { return slices.Contains(r.flags, "-test.v") }

func (r *run) close() (err error) {
	before := childrenCPU()
	for _, server := range r.servers {
		err = errors.Join(err, server.Stop())
	}
	if len(r.servers) > 0 {
		fmt.Printf("     %-55s %6.1f CPU-s\n", "the shared PostgreSQL servers", (childrenCPU() - before).Seconds())
	}
	return errors.Join(err, os.RemoveAll(string(r.dir)))
}

func (r *run) one(ctx context.Context, s suite, slot int) result {
	binary, err := filepath.Abs(s.binary())
	if err != nil {
		return result{suite: s, err: err}
	}
	cmd := exec.CommandContext(ctx, binary, r.args(s)...)
	cmd.Dir = s.dir
	soaking := ""
	if r.tier == soak {
		soaking = r.journal.Seed
	}
	cmd.Env = append(cmd.Environ(),
		slots.DirVar+"="+string(r.dir), slots.SlotVar+"="+strconv.Itoa(slot), slots.SoakVar+"="+soaking,
		detectorOptions)
	// Linux may share the processors among sessions first (autogroup), and each PostgreSQL backend starts a session. In
	// one session, all tests together would get as much as one busy backend.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	cmd.WaitDelay = 5 * time.Second // the children of a binary that has crashed may hold its output
	res := result{suite: s}
	failures := newTranscript(func(v verdict) {
		res.verdicts = append(res.verdicts, v)
		r.journal.testEnded(s, v)
	})
	var stdout, stderr strings.Builder
	cmd.Stdout, cmd.Stderr = io.MultiWriter(&stdout, failures), &stderr
	began := time.Now()
	res.err = cmd.Run()
	res.elapsed = time.Since(began)
	// The report has only the failures, but tests that pass log figures too.
	if err := os.WriteFile(binary+".log", []byte(stdout.String()+stderr.String()), 0o644); err != nil {
		res.err = errors.Join(res.err, err)
	}
	res.output = failures.String() + stderr.String()
	if r.verbose() {
		res.output = stdout.String() + stderr.String()
	}
	if state := cmd.ProcessState; state != nil {
		res.cpu = state.UserTime() + state.SystemTime()
	}
	return res
}

// args ends with the caller's flags, which therefore win.
func (r *run) args(s suite) []string {
	var names []string
	for _, x := range s.tests {
		names = append(names, x.name)
	}
	// A package's time includes its waits for the permits of the whole run.
	timeout := map[tier]string{fast: "5m", standard: "45m", faults: "90m", soak: "4h"}[r.tier]
	return append([]string{
		"-test.v", "-test.paniconexit0", "-test.timeout=" + timeout, fmt.Sprint("-test.short=", r.tier == fast),
		"-test.run=^(" + strings.Join(names, "|") + ")$",
	}, r.flags...)
}
