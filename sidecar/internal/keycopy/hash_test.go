package keycopy

import (
	"errors"
	"maps"
	"testing"

	"github.com/redis/go-redis/v9"
)

const year2100 = 4102444800123 // Unix milliseconds

// withExpiries returns a client to which c's server seems to have these field TTLs, whatever its version.
func withExpiries(t *testing.T, c *redis.Client, expiries map[string]int64) *redis.Client {
	return tapped(t, c, func(cmds []redis.Cmder, send func() error) error {
		err := send()
		switch cmd := cmds[0].(type) {
		case *redis.SliceCmd: // COMMAND INFO
			cmd.SetVal([]any{[]any{"hpexpiretime"}})
		case *redis.IntSliceCmd: // HPEXPIRETIME
			var times []int64
			for _, field := range cmd.Args()[4:] {
				times = append(times, expiries[field.(string)])
			}
			cmd.SetErr(nil)
			cmd.SetVal(times)
		}
		return err
	})
}

// K2, K5. The destination keeps field TTLs if it knows them; otherwise the hash is unfit.
func TestFieldTTLs(t *testing.T) {
	p := newPair(t)
	cases := map[string]struct {
		source   map[string]int64
		needsTTL bool
		want     map[string]int64 // nil: ErrChanged
	}{
		"one field has a TTL": {
			map[string]int64{"a": year2100, "b": noExpiry}, true, map[string]int64{"a": year2100, "b": noExpiry}},
		"one field expires after the scan": {
			map[string]int64{"a": noField, "b": noExpiry}, false, map[string]int64{"b": noExpiry}},
		"all fields expire after the scan":     {map[string]int64{"a": noField, "b": noField}, false, nil},
		"all fields expire on the destination": {map[string]int64{"a": 1, "b": 1}, true, nil},
	}
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			p.reset(t)
			run(t, p.from, "hset K a 1 b 2")
			supported := knows(t, p.to, "hpexpireat")
			_, err := pair{withExpiries(t, p.from, c.source), p.to}.stage(t, Options{})
			switch {
			case c.needsTTL && !supported:
				wantUnfit(t, err, "hash")
				p.wantNothingStaged(t)
			case c.want == nil:
				if !errors.Is(err, ErrChanged) {
					t.Errorf("error %v, want ErrChanged", err)
				}
				p.wantNothingStaged(t)
			default:
				got := map[string]int64{}
				for _, field := range must(t, p.to.HKeys(t.Context(), staged).Result) {
					got[field] = noExpiry
					if supported {
						got[field] = must(t, p.to.HPExpireTime(t.Context(), staged, field).Result)[0]
					}
				}
				if err != nil || !maps.Equal(got, c.want) {
					t.Errorf("expiries %v, %v; want %v", got, err, c.want)
				}
			}
		})
	}
}
