package adminclient

import (
	"encoding/json"
	"testing"

	"ringside/sidecar/admin"
	"ringside/sidecar/topology"
)

func TestOutcomeOfAChange(t *testing.T) {
	for _, test := range []struct {
		verb     admin.Verb
		state    topology.State
		changing bool
		done     bool
		failed   string
	}{
		{"add", "joining", false, false, ""},
		{"add", "active", true, false, ""},
		{"add", "active", false, true, ""},
		{"add", "down", false, false, ""},
		{"add", admin.Gone, false, false, "another command removed it"},
		{"add", "draining", false, false, "another command is draining it"},
		{"drain", "draining", true, false, ""},
		{"drain", "draining", false, true, ""},
		{"drain", admin.Gone, false, true, ""},
		{"drain", "active", false, false, "another command gave it a weight again"},
		{"weight", "active", true, false, ""},
		{"weight", "active", false, true, ""},
		{"weight", "joining", false, false, ""},
		{"weight", "down", false, true, ""},
		{"weight", "draining", false, false, "another command is draining it"},
		{"weight", admin.Gone, false, false, "another command removed it"},
		{"remove", admin.Gone, true, true, ""},
		{"remove", "draining", false, false, ""},
	} {
		if done, failed := outcome(test.verb, test.state, test.changing); done != test.done || failed != test.failed {
			t.Errorf("%s, %s, changing %v: %v %q", test.verb, test.state, test.changing, done, failed)
		}
	}
}

func TestWhatWasLostSinceAnEpoch(t *testing.T) {
	var p admin.Progress
	if err := json.Unmarshal([]byte(`{"lost":[{"from":"c1","since":1,"epoch":3},{"from":"c2","since":4,"epoch":5},{"from":"c2","since":3,"epoch":5},{"from":"c3","epoch":6}]}`), &p); err != nil {
		t.Fatal(err)
	}
	for since, want := range map[uint64]string{
		6: "",
		5: "c3 went down before all its plain keys were carried over: those are lost",
		3: "c2, c3 went down before all their plain keys were carried over: those are lost",
	} {
		if err := lostSince(&p, since); (err == nil) != (want == "") || err != nil && err.Error() != want {
			t.Errorf("since %d: %v, want %q", since, err, want)
		}
	}
}

// The wait for a shard ends if the shard is removed.
func TestAShardThatIsGoneIsNotWaitedFor(t *testing.T) {
	const answer = `{"epoch":7,"shards":[{"name":"s1","epoch":6},{"name":"s2","epoch":7}]}`
	for _, test := range []struct {
		shard string
		epoch uint64
		done  bool
		err   string
	}{
		{"s1", 7, false, ""},
		{"s1", 6, true, ""},
		{"s2", 7, true, ""},
		{"s3", 7, false, "shard s3 is gone: another command removed it"},
		{"s3", 8, false, ""}, // the sidecar has not seen the change yet
	} {
		var p admin.Progress
		if err := json.Unmarshal([]byte(answer), &p); err != nil {
			t.Fatal(err)
		}
		done, err := shardReached(&p, test.shard, test.epoch)
		if done != test.done || (err == nil) != (test.err == "") || err != nil && err.Error() != test.err {
			t.Errorf("%+v: %v, %v", test, done, err)
		}
	}
}

func TestAClaimIsDoneWhenTheRingNamesTheProcess(t *testing.T) {
	for _, pending := range []bool{true, false} {
		p := admin.Progress{Servers: []admin.ServerProgress{{Name: "c1", State: "active", Well: true, Pending: pending}}}
		if done, err := changeDone(&p, admin.Change{Verb: admin.ClaimCache, Name: "c1"}, 0); done == pending || err != nil {
			t.Errorf("pending %v: done %v, %v", pending, done, err)
		}
	}
}
