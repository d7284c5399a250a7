package adminclient

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"ringside/sidecar/admin"
)

// clientOf starts a fake sidecar and returns a client of it that polls without delay.
func clientOf(t *testing.T, handler http.HandlerFunc) *Client {
	t.Helper()
	s := httptest.NewServer(handler)
	t.Cleanup(s.Close)
	c := New(&url.URL{Scheme: "http", Host: s.Listener.Addr().String()}, "secret", time.Minute)
	c.pollInterval = 0
	return c
}

func errorOf[T any](_ T, err error) error { return err }

// A sidecar rejects fields that a route does not have, so each request must carry exactly those that were given.
func TestRequests(t *testing.T) {
	requests := make(chan string, 1)
	c := clientOf(t, func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if auth := r.Header.Get("Authorization"); err != nil || auth != "Bearer secret" {
			t.Errorf("%s: authorization %q, %v", r.URL, auth, err)
		}
		requests <- fmt.Sprintf("%s %s%s", r.Method, r.URL, body)
		fmt.Fprint(w, "{}")
	})
	sent := func(err error, want string) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		if got := <-requests; got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
	ctx := t.Context()
	for want, change := range map[string]admin.Change{
		`POST /caches/add{"name":"c","addr":"h:1","weight":0}`: {Verb: admin.AddCache, Name: "c", Addr: "h:1"},
		`POST /caches/weight{"name":"c","weight":0}`:           {Verb: admin.WeighCache, Name: "c"},
		`POST /caches/drain{"name":"c"}`:                       {Verb: admin.DrainCache, Name: "c"},
		`POST /caches/remove{"name":"c","lose_keys":true}`:     {Verb: admin.RemoveCache, Name: "c", LoseKeys: true},
		`POST /caches/set{"name":"c","plain_keys":"keep"}`:     {Verb: admin.SetCache, Name: "c", PlainKeys: "keep"},
		`POST /caches/adopt{"flush":true}`:                     {Verb: admin.AdoptKeys, Flush: true},
		`POST /cluster/upgrade{}`:                              {Verb: admin.UpgradeCluster},
	} {
		sent(errorOf(c.Change(ctx, change)), want)
	}
	sent(errorOf(c.AddShard(ctx, admin.NewShard{Name: "s", DSN: "d", Weight: 1, MaxConnections: 2})),
		`POST /shards/add{"name":"s","dsn":"d","weight":1,"max_connections":2}`)
	sent(errorOf(c.SetShardWeight(ctx, "s", 0)), `POST /shards/weight{"name":"s","weight":0}`)
	sent(errorOf(c.RemoveShard(ctx, "s")), `POST /shards/remove{"name":"s"}`)
	sent(errorOf(c.AttachTable(ctx, "users")), `POST /shards/attach{"table":"users"}`)
	byRange := MoveSelection{Vnodes: "1-2", To: "s", By: "vnodes"}
	sent(errorOf(c.PlanMove(ctx, byRange)), `GET /moves/plan?by=vnodes&to=s&vnodes=1-2`)
	sent(errorOf(c.StartMove(ctx, byRange)), `POST /moves/start{"vnodes":"1-2","to":"s"}`)
	sent(errorOf(c.StartMove(ctx, MoveSelection{By: "load"})), `POST /moves/start{"by":"load"}`)
	sent(errorOf(c.CancelMove(ctx, 3)), `POST /moves/cancel{"id":3}`)
	sent(errorOf(c.PlanOverride(ctx, "a b", "")), `GET /moves/plan?shard_key=a+b&to=`)
	sent(errorOf(c.SetOverride(ctx, "k", "s")), `POST /overrides/set{"shard":"s","shard_key":"k"}`)
	sent(errorOf(c.ClearOverride(ctx, "k")), `POST /overrides/clear{"shard_key":"k"}`)
}

func TestAnAnswerOfAnotherVersionKeepsItsJSON(t *testing.T) {
	const body = `{"epoch":"seven"}`
	c := clientOf(t, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, body) })
	if answer, err := c.Ring(t.Context()); err == nil || string(answer.JSON) != body {
		t.Errorf("got %s, %v", answer.JSON, err)
	}
}

func TestHowAWaitEnds(t *testing.T) {
	const (
		failure = ""
		running = `{"epoch":7,"changing":true,"summary":"copying"}`
		over    = `{"epoch":7}`
	)
	for _, test := range []struct {
		name              string
		answers           []string // one per poll; after the last one the user interrupts
		limit, maxSilence time.Duration
		want              string // HOST is the sidecar's address
	}{
		{"done after a failed poll", []string{running, failure, over}, time.Hour, time.Hour, "<nil>"},
		{"expired", []string{running}, -1, time.Hour, "not carried out within -1ns, and it goes on: copying"},
		{"unreachable", []string{running, failure}, time.Hour, -1,
			"the change was committed, but it is not known how far it is: HOST answers 503 Service Unavailable: busy"},
		{"interrupted", []string{running}, time.Hour, time.Hour,
			"interrupted; the change goes on by itself: /changes and the ring page say how far it is"},
	} {
		t.Run(test.name, func(t *testing.T) {
			ctx, interrupt := context.WithCancel(t.Context())
			defer interrupt()
			answers := make(chan string, len(test.answers))
			for _, a := range test.answers {
				answers <- a
			}
			close(answers)
			c := clientOf(t, func(w http.ResponseWriter, _ *http.Request) {
				switch answer, ok := <-answers; {
				case !ok:
					interrupt()
				case answer == failure:
					http.Error(w, "busy", http.StatusServiceUnavailable)
				default:
					fmt.Fprint(w, answer)
				}
			})
			c.maxSilence = test.maxSilence
			var shown []string
			wait := Wait{Limit: test.limit, Progress: func(summary string) { shown = append(shown, summary) }}
			_, err := c.AwaitChange(ctx, admin.Change{Verb: admin.CancelChange}, 7, wait)
			if got := strings.ReplaceAll(fmt.Sprint(err), c.Host(), "HOST"); got != test.want {
				t.Errorf("got  %s\nwant %s", got, test.want)
			}
			if len(answers) > 0 || len(shown) == 0 || shown[0] != "copying" {
				t.Errorf("%d answers were not fetched; the progress shown was %q", len(answers), shown)
			}
		})
	}
}
