package dial

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringside/internal/rig"
)

var (
	errDenied = &net.DNSError{Err: "no such host", IsNotFound: true}
	errSilent = &net.DNSError{Err: "i/o timeout", IsTimeout: true}
)

type resolver = func(context.Context, string) ([]string, error)

func answer(after time.Duration, err error, ips ...string) resolver {
	return func(ctx context.Context, _ string) ([]string, error) {
		select {
		case <-time.After(after):
			return ips, err
		case <-ctx.Done():
			return nil, errSilent
		}
	}
}

func isDNS(err error) bool {
	_, ok := errors.AsType[*net.DNSError](err)
	return ok
}

func TestANameOutlastsItsNameServerAndFollowsAChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var n names
		for _, step := range []struct {
			name    string
			pause   time.Duration
			resolve resolver
			want    string // empty: an error
			took    time.Duration
			failing bool
		}{
			{"the first name server is dead", 0, answer(5*time.Second, nil, ipA), "", connectTimeout, false},
			{"its late answer serves", 5 * time.Second, answer(5*time.Second, nil, ipB), ipA, freshWait, false},
			{"callers share a look-up", 0, answer(0, nil, ipD), ipA, 0, false},
			{"a slow change", 5 * time.Second, answer(time.Second, nil, ipB), ipB, freshWait, false},
			{"a quick change counts at once", time.Second, answer(ms, nil, ipC), ipC, ms, false},
			{"no name server answers", 0, answer(0, errSilent), ipC, 0, true},
			{"for an hour", time.Hour, answer(0, errSilent), ipC, 0, true},
			{"the name is unknown", 0, answer(0, errDenied), ipC, 0, true},
			{"for a moment", 3 * time.Second, answer(0, errDenied), ipC, 0, true},
			{"for good", deletedAfter, answer(0, errDenied), "", 0, true},
			{"the cause comes before the deadline", 0, answer(time.Second, errSilent), "", connectTimeout / 2, true},
			{"it is back", time.Second, answer(0, nil, ipA), ipA, 0, false},
		} {
			time.Sleep(step.pause)
			n.resolve = step.resolve
			ctx, cancel := context.WithTimeout(t.Context(), connectTimeout)
			began := time.Now()
			ips, err := n.lookup(ctx, "server")
			cancel()
			if took := time.Since(began); strings.Join(ips, " ") != step.want || isDNS(err) != (step.want == "") || took != step.took {
				t.Errorf("%s: %v, %v after %v", step.name, ips, err, took)
			}
			if failure := n.failure("server"); (failure != nil) != step.failing {
				t.Errorf("%s: the reported failure is %v", step.name, failure)
			}
		}
	})
}

func TestPreloadWaitsOnceForAllNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, began := names{resolve: answer(5*time.Second, errSilent)}, time.Now()
		for range 2 {
			rig.Must(t, n.preload(t.Context(), []string{"a", "b", ipA, "a", ""}))
		}
		if took := time.Since(began); took != 5*time.Second || len(n.records) != 2 {
			t.Errorf("%d names took %v", len(n.records), took)
		}
	})
}

func TestASilentAddressComesLastForAWhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := names{resolve: answer(0, nil, ipA, ipB)}
		ctx, cancel := context.WithTimeout(t.Context(), connectTimeout)
		defer cancel()
		silent := &network{scripts: map[string]string{}}
		if _, err := (dialer{&n, silent.connect}).dial(ctx, ipA+":1"); err == nil {
			t.Fatal("connected")
		}
		for _, want := range []string{ipB, ipA} {
			if ips, _ := n.lookup(t.Context(), "server"); len(ips) != 2 || ips[0] != want {
				t.Errorf("got %v, want %s first", ips, want)
			}
			time.Sleep(2 * recently)
		}
	})
}
