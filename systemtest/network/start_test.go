package network

import (
	"testing"
	"time"

	"ringside/internal/rig"
)

// Guards P11 with real name servers and dropped packets.
func TestANewPodStartsWhileTheDatabaseHasNoNameOrIsSilent(t *testing.T) {
	t.Parallel()
	rig.Soak(t)
	c := newCluster(t, layout{pods: 3, caches: 2, shards: 1})
	c.writeConfig()
	c.pods[0].start()
	c.pods[0].redis.Want("OK", "SET", "job", "kept")
	s := c.shards[0]
	meet := func(p *pod, cure func()) {
		began := time.Now()
		p.start()
		t.Logf("%s was ready after %v", p.name, time.Since(began))
		p.redis.Want("kept", "GET", "job")
		cure()
		began = time.Now()
		p.redis.AwaitReply(rig.NilReply, "GET", "user:404")
		t.Logf("it served rows %v after the cure", time.Since(began))
		p.servesBothPorts()
	}
	c.names.set(s.dnsName())
	meet(c.pods[1], func() { c.names.set(s.dnsName(), s.addr) })
	meet(c.pods[2], c.isolate(s.host))
}
