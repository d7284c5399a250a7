package sidecar

import (
	"testing"

	"ringside/internal/local/realredis"
	"ringside/internal/rig"
)

func TestConfigSetCausesNoNotificationOfItsOwn(t *testing.T) {
	t.Parallel()
	for name, more := range map[string]string{"spread": "", "whole": "databases: [{ number: 0, server: c1 }]\n"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, c := t.Context(), &cluster{redis: []*realredis.Server{rig.Redis(t)}}
			c.start(t, 1, more)
			client := rig.DialRedis(t, c.sidecars[0].proxy.Addr().String(), 0).Client
			sub := client.PSubscribe(ctx, "*")
			defer sub.Close()
			if _, err := sub.Receive(ctx); err != nil {
				t.Fatal(err)
			}
			for _, value := range []string{"KEA", "KA"} {
				if err := client.ConfigSet(ctx, "notify-keyspace-events", value).Err(); err != nil {
					t.Fatal(err)
				}
			}
			if err := client.Set(ctx, "k", "v", 0).Err(); err != nil {
				t.Fatal(err)
			}
			if m, err := sub.ReceiveMessage(ctx); err != nil || m.Channel != "__keyspace@0__:k" {
				t.Errorf("the first message is %v: %v", m, err)
			}
		})
	}
}
