package network

import (
	"context"
	"net"
	"net/http"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// Istio's proxy passes the connections of other machines on from 127.0.0.6, to the pod's own address.
func TestAConnectionThatAMeshForwardsIsNotLocal(t *testing.T) {
	t.Parallel()
	rig.Soak(t)
	c := newCluster(t, layout{pods: 1, caches: 1, shards: 1})
	c.config = strings.Replace(c.config, adminPort, "0.0.0.0:6381", 1)
	p := c.pods[0]
	p.start()

	proxy := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 6)}}
	forward := func(ctx context.Context, network, _ string) (conn net.Conn, err error) {
		err = p.Do(func() (err error) {
			conn, err = proxy.DialContext(ctx, network, net.JoinHostPort(p.addr.String(), "6381"))
			return err
		})
		return conn, err
	}
	client := http.Client{Transport: &http.Transport{DialContext: forward, DisableKeepAlives: true}, Timeout: rig.Limit}
	for _, path := range []string{"/statements", "/hotkeys", "/topology"} {
		response, err := client.Get("http://" + adminPort + path)
		rig.Must(t, err)
		rig.Must(t, response.Body.Close())
		if response.StatusCode != http.StatusUnauthorized {
			t.Errorf("%s through the mesh, without the token: %s", path, response.Status)
		}
		if _, err := p.page(path); err != nil {
			t.Errorf("from the pod itself: %v", err)
		}
	}
}
