package bench

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"ringside/internal/local/childproc"
)

// Around takes a reading before and after work.
func Around[T any](read func() (T, error), work func() error) (before, after T, err error) {
	if before, err = read(); err == nil {
		err = work()
	}
	if err == nil {
		after, err = read()
	}
	return before, after, err
}

// CPU returns the processor time that a process spends during work, in microseconds.
func CPU(pid int, work func() error) (float64, error) {
	before, after, err := Around(func() (time.Duration, error) { return childproc.ProcessorTime(pid) }, work)
	return (after - before).Seconds() * 1e6, err
}

// ProcessorTimes returns the processor time that each of the processes has used so far. It leaves out those that have
// ended.
func ProcessorTimes(pids []int) map[int]time.Duration {
	times := map[int]time.Duration{}
	for _, pid := range pids {
		if used, err := childproc.ProcessorTime(pid); err == nil {
			times[pid] = used
		}
	}
	return times
}

// Millis returns how long work takes, in milliseconds.
func Millis(work func() error) (float64, error) {
	began := time.Now()
	err := work()
	return time.Since(began).Seconds() * 1e3, err
}

// Together starts n parts at the same moment. It returns the time until all have ended, and the first error.
func Together(n int, part func(i int) error) (time.Duration, error) {
	start := make(chan struct{})
	var group errgroup.Group
	for i := range n {
		group.Go(func() error {
			<-start
			return part(i)
		})
	}
	began := time.Now()
	close(start)
	err := group.Wait()
	return time.Since(began), err
}

// NumberAfter returns the number that follows prefix at the start of a line.
func NumberAfter(prefix, text string) (n float64, err error) {
	for line := range strings.Lines(text) {
		if rest, found := strings.CutPrefix(line, prefix); found {
			if _, err := fmt.Sscan(rest, &n); err == nil {
				return n, nil
			}
		}
	}
	return 0, fmt.Errorf("no number after %q in %.500q", prefix, text)
}

// MetricSum adds the series of a metric.
func MetricSum(name, page string) (sum float64) {
	for line := range strings.Lines(page) {
		if strings.HasPrefix(line, name+" ") || strings.HasPrefix(line, name+"{") {
			fields := strings.Fields(line)
			n, _ := strconv.ParseFloat(fields[len(fields)-1], 64) // the sidecar writes a number there
			sum += n
		}
	}
	return sum
}
