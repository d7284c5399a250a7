package top

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"os/signal"
	"testing"
	"time"

	"go.uber.org/goleak"

	"ringside/cmd/ringside/internal/adminclient"
)

// drawEnv names an environment variable. If it holds an admin address, the test binary draws the live view of that
// sidecar instead of running tests, so that a test can give it a terminal of its own.
const drawEnv = "RINGSIDE_TEST_DRAW"

func TestMain(m *testing.M) {
	if addr := os.Getenv(drawEnv); addr != "" {
		os.Exit(drawUntilQuit(addr))
	}
	goleak.VerifyTestMain(m)
}

func drawUntilQuit(addr string) (exitCode int) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := Run(ctx, clientOf(addr), Options{Every: 20 * time.Millisecond}, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return 0
}

func clientOf(addr string) *adminclient.Client {
	return adminclient.New(&url.URL{Scheme: "http", Host: addr}, "", time.Minute)
}
