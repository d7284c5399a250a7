package bench

import (
	"io"
	"testing"
	"testing/synctest"
	"time"
)

func TestLatencyDelaysEachChunkOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const text, gap = "abc", 100 * time.Microsecond
		l := &Latency{RoundTrip: time.Millisecond}
		src, client := io.Pipe()
		server, dst := io.Pipe()
		go func() { dst.CloseWithError(l.copy(dst, src)) }()
		began := time.Now()
		go func() {
			defer client.Close()
			for i := range text {
				_, _ = io.WriteString(client, text[i:i+1]) // the reader misses what fails
				time.Sleep(gap)
			}
		}()
		got := make([]byte, 1)
		for i := range text {
			_, err := server.Read(got)
			want := l.RoundTrip + time.Duration(i)*gap
			if at := time.Since(began); err != nil || got[0] != text[i] || at != want {
				t.Errorf("%q after %v, %v; want %q after %v", got, at, err, text[i], want)
			}
		}
		if _, err := server.Read(got); err != io.EOF || l.Mean() != l.RoundTrip {
			t.Errorf("at the end: %v, and a mean of %v", err, l.Mean())
		}
	})
}
