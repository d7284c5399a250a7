package sidecar

import (
	"testing"

	"github.com/redis/go-redis/v9"

	"ringside/internal/realredis"
	"ringside/internal/rig"
)

func TestConfigSetCausesNoNotificationOfItsOwn(t *testing.T) {
	t.Parallel()
	for name, more := range map[string]string{"spread": "", "whole": "databases: [{ number: 0, server: c1 }]\n"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, c := t.Context(), &cluster{redis: []*realredis.Server{rig.Redis(t)}}
			c.start(t, 1, more)
			client := redis.NewClient(&redis.Options{Addr: c.sidecars[0].proxy.Addr().String()})
			defer client.Close()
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
