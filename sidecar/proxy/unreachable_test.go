package proxy

import "testing"

func TestAClientOfUnreachableKeysCanBeClosed(t *testing.T) {
	t.Parallel()
	b := start(t, 1, func(c *Config) { c.CloseUnreachable = true })
	b.rows.set("user:1", `{"id":1}`)
	blocked, later := b.dial(), b.dial()
	blocked.want("BLPOP q 0.001", "*-1\r\n")
	later.wantPrefix("RENAME a b", "-CROSSSLOT")
	blocked.send("BLPOP q 0")
	if err := b.caches[0].Kill(); err != nil {
		t.Fatal(err)
	}
	blocked.closed()
	later.want("GET user:1", bulk(`{"id":1}`))
	later.send("SET k v")
	later.closed()
}
