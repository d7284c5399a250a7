package reconcile

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/redis/go-redis/v9"

	"ringside/cache"
	"ringside/internal/rig"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/topology"
)

// sharedFeed is one sidecar's feed of a catalog that several share.
type sharedFeed struct {
	own, catalog *topology.Holder
	afterRefresh func()
}

func (f *sharedFeed) Catalog() *feed.Catalog   { return feed.NewCatalog("", nil) }
func (f *sharedFeed) Changed() <-chan struct{} { return nil }

func (f *sharedFeed) Refresh(context.Context) {
	f.own.Publish(f.catalog.Current())
	f.afterRefresh()
}

func (f *sharedFeed) Update(ctx context.Context, change feed.Change) (*topology.Topology, error) {
	return feed.UpdateWith(ctx, f.own, f.Commit, change)
}

func (f *sharedFeed) Commit(_ context.Context, _, next *topology.Topology) error {
	f.catalog.Publish(next)
	f.own.Publish(next)
	return nil
}

func TestAnOlderValueOfKeyspaceEventsIsNotSentOverANewerOne(t *testing.T) {
	const eventsSetting = "notify-keyspace-events"
	ctx, log, server := t.Context(), slog.New(slog.DiscardHandler), rig.Redis(t)
	client := redis.NewClient(&redis.Options{Addr: server.Addr()})
	defer client.Close()
	runID := cache.InfoField(client.Info(ctx, "server").Val(), "run_id")
	config := cache.DefaultServersConfig()
	config.ConnectTimeout = feed.Timeout
	servers, err := cache.NewServers(config, prometheus.NewRegistry(), log)
	if err != nil {
		t.Fatal(err)
	}
	defer servers.Close()
	if err := servers.Apply([]cache.ServerConfig{{Name: "c1", Addr: server.Addr(), RunID: runID}}); err != nil {
		t.Fatal(err)
	}
	caches := []topology.Cache{{Name: "c1", Addr: server.Addr(), Weight: 1, RunID: runID, Gen: 1}}
	first, err := topology.Found("id", caches, nil, false)
	if err != nil {
		t.Fatal(err)
	}
	var catalog topology.Holder
	catalog.Publish(first)
	sidecar := func(afterRefresh func()) *EventsKeeper {
		f := &sharedFeed{own: &topology.Holder{}, catalog: &catalog, afterRefresh: afterRefresh}
		f.own.Publish(catalog.Current())
		return &EventsKeeper{Topology: f.own, Feed: f, Servers: servers, Health: NewHealth(time.Minute), Log: log}
	}
	set := func(value string) {
		if err := sidecar(func() {}).SetKeyspaceEvents(ctx, value); err != nil {
			t.Fatal(err)
		}
	}
	want := func(when, value string) {
		t.Helper()
		if got := client.ConfigGet(ctx, eventsSetting).Val()[eventsSetting]; got != value {
			t.Errorf("%s: the server has %q, want %q", when, got, value)
		}
	}

	set("gE")
	behind := sidecar(func() {})
	set("lE")
	behind.sendRecorded(ctx, []string{"c1"})
	want("a sidecar was behind", "lE")

	_, results := sidecar(func() { set("sE") }).sendRecorded(ctx, []string{"c1"})
	if want("a sidecar was overtaken", "sE"); results["c1"] == nil || isRefusal(results["c1"]) {
		t.Errorf("the overtaken sidecar will not try again at once: %v", results["c1"])
	}

	late := func() { client.ConfigSet(ctx, eventsSetting, "sE") }
	if err := sidecar(late).SetKeyspaceEvents(ctx, "hE"); err != nil {
		t.Fatal(err)
	}
	if want("an older value arrived before the new one was recorded", "hE"); client.DBSize(ctx).Val() != 0 {
		t.Error("a key is left on the server")
	}
}
