package durability

import (
	"errors"
	"strconv"
	"testing"
	"time"

	"ringside/internal/rig"
)

func TestMain(m *testing.M) { rig.Main(m) }

// Guards P11: which replicas a hand-over waits for.
func TestWhichReplicasCount(t *testing.T) {
	const (
		backlog = "master_repl_offset:90\r\nrepl_backlog_active:1\r\n"
		inStep  = backlog + "slave0:ip=::1,port=1,state=online,offset=90,lag=0\r\n"
	)
	for name, test := range map[string]struct {
		info, remembered    string
		confirmed, expected int
	}{
		"it never had one":         {"connected_slaves:0", "", 0, 0},
		"one is in step":           {inStep + "connected_slaves:1", "1", 1, 1},
		"one of two has left":      {inStep + "connected_slaves:1", "2", 1, 2},
		"one of two lags":          {inStep + "connected_slaves:2\r\nslave1:state=online,offset=89", "2", 1, 2},
		"a new one loads":          {inStep + "connected_slaves:2\r\nslave1:state=send_bulk,offset=90", "1", 1, 2},
		"one has left unseen":      {backlog, "", 0, 1},
		"the primary is restarted": {"connected_slaves:0", "1", 0, 1},
		"an operator gave it up":   {backlog, "0", 0, 0},
	} {
		r := parseReplication(test.info, test.remembered)
		if r.confirmed(r.offset) != test.confirmed || r.expected() != test.expected {
			t.Errorf("%s: %d of %d have confirmed", name, r.confirmed(r.offset), r.expected())
		}
	}
}

func TestAFullServerWithoutWAITIsAwaited(t *testing.T) {
	t.Parallel()
	server := rig.Redis(t, "--repl-diskless-sync-delay", "0", "--rename-command", "WAIT", "")
	standby := rig.Redis(t, "--replicaof", "127.0.0.1", strconv.Itoa(server.Port()))
	ctx, primary := t.Context(), rig.DialRedis(t, server.Addr(), 0).Client
	rig.Must(t, primary.ConfigSet(ctx, "maxmemory", "1").Err())
	rig.Await(t, "the replica is remembered", func() bool {
		rig.Must(t, RememberReplicas(ctx, primary))
		return primary.Get(ctx, ReplicasKey).Val() == "1"
	})
	rig.Must(t, AwaitReplicas(ctx, primary, rig.Limit))
	rig.Must(t, rig.DialRedis(t, standby.Addr(), 0).Client.Get(ctx, ReplicasKey).Err())

	rig.Must(t, standby.Pause())
	rig.Must(t, primary.Expire(ctx, ReplicasKey, time.Hour).Err())
	err := AwaitReplicas(ctx, primary, ackPoll)
	if lag, ok := errors.AsType[*LagError](err); !ok || *lag != (LagError{Connected: 1, Expected: 1}) {
		t.Errorf("with a replica that stands still: %v", err)
	}
	rig.Must(t, standby.Resume())
}
