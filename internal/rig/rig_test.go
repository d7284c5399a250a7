package rig

import (
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ringside/internal/failpoint"
	"ringside/internal/rig/internal/slots"
)

func TestMain(m *testing.M) { Main(m) }

func TestATestThatRunsAloneHasEverySlot(t *testing.T) {
	dir := slots.Dir(t.TempDir())
	slot, release, err := dir.TryAcquire()
	Must(t, err)
	t.Cleanup(release)
	p := newPermits(dir, slot)
	var machine sync.RWMutex
	for i := range 3 * slots.Count() {
		t.Run("test", func(t *testing.T) {
			t.Parallel()
			acquire, tryLock, unlock := func(t testing.TB) { p.acquire(t) }, machine.TryRLock, machine.RUnlock
			if i%slots.Count() == 1 {
				acquire, tryLock, unlock = p.acquireAll, machine.TryLock, machine.Unlock
			}
			if acquire(t); !tryLock() {
				t.Fatal("a test runs beside one that needs the whole machine")
			}
			defer unlock()
			time.Sleep(2 * slots.PollInterval) // long enough for the others to look for free slots
		})
	}
}

// More parents than slots each hold a permit while their parallel subtests want one.
func TestNoTwoTestsHaveOneSlotAndAllEnd(t *testing.T) {
	dir := slots.Dir(t.TempDir())
	slot, release, err := dir.TryAcquire()
	Must(t, err)
	t.Cleanup(release)
	p := newPermits(dir, slot)
	used := make([]sync.Mutex, slots.Count())
	child := func(t *testing.T) {
		t.Parallel()
		slot := p.acquire(t)
		if p.acquire(t) != slot || !used[slot].TryLock() {
			t.Fatalf("slot %d is not this test's own", slot)
		}
		defer used[slot].Unlock()
		time.Sleep(2 * slots.PollInterval) // long enough for the others to look for free slots
	}
	for range slots.Count() + 2 {
		t.Run("parent", func(t *testing.T) {
			t.Parallel()
			p.acquire(t)
			t.Run("child", child)
			t.Run("child", child)
		})
	}
}

func TestATestLeavesNothingOnTheSharedServer(t *testing.T) {
	Permit(t) // so that both subtests get one server
	fills := 0
	database := Template(func(t testing.TB, dsn string) {
		fills++
		conn := Connect(t, dsn)
		defer conn.Close(t.Context())
		_, err := conn.Exec(t.Context(), fmt.Sprintf(
			"create table a (id int primary key); alter database %s set work_mem = '7MB'", conn.Config().Database))
		Must(t, err)
	})
	for range 2 {
		t.Run("test", func(t *testing.T) {
			_, err := Connect(t, database(t)).Exec(t.Context(), `insert into a values (1); create role same_name;
				do $$ begin assert current_setting('work_mem') = '7MB'; end $$`)
			Must(t, err)
		})
	}
	if fills != 1 {
		t.Errorf("the template was filled %d times", fills)
	}
}

func TestPollGivesUpWithTheLastError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		err := Poll(time.Minute, func() error { return fmt.Errorf("at %v", time.Since(began).Truncate(time.Second)) })
		if fmt.Sprint(err) != "waited 1m0s in vain: at 1m0s" {
			t.Error(err)
		}
	})
}

func TestCrashesAreFoundInTheLog(t *testing.T) {
	for printed, want := range map[string]bool{
		"ready":                        false,
		"panic: " + failpoint.Injected: false,
		"panic: nil map":               true,
		"fatal error: out of memory":   true,
		"WARNING: DATA RACE":           true,
	} {
		var log Log
		w := log.Writer("a1")
		fmt.Fprint(w, printed[:3])
		fmt.Fprintln(log.Writer("a2"), "another line")
		fmt.Fprintln(w, printed[3:])
		if got := findCrash(log.String()) != ""; got != want || log.Of("a1") != printed+"\n" {
			t.Errorf("%q: crash %v in %q", printed, got, log.String())
		}
	}
}
