package peers

import (
	"slices"
	"testing"
	"time"

	"ringside/membership"
	"ringside/shard/keyspace"
)

func TestTheDigestCoversWhatDecidesTheRowOfAKey(t *testing.T) {
	order := keyspace.Keyspace{Name: "order", Pattern: "o:{t}:{id}", Table: "orders", Value: "row", ShardBy: "t"}
	user := &keyspace.Keyspace{Name: "user", Pattern: "u:{id}", Table: "users", Value: "row", ShardBy: "id"}
	base := keyspacesDigest([]*keyspace.Keyspace{&order, user})
	for name, c := range map[string]struct {
		change func(*keyspace.Keyspace)
		same   bool
	}{
		"order":        {func(*keyspace.Keyspace) {}, true},
		"ttl":          {func(k *keyspace.Keyspace) { k.TTL = time.Hour }, true},
		"negative_ttl": {func(k *keyspace.Keyspace) { k.NegativeTTL = time.Hour }, true},
		"sharded":      {func(k *keyspace.Keyspace) { k.Home = true }, true},
		"name":         {func(k *keyspace.Keyspace) { k.Name = "sale" }, false},
		"pattern":      {func(k *keyspace.Keyspace) { k.Pattern = "o:{t}:{id:int}" }, false},
		"table":        {func(k *keyspace.Keyspace) { k.Table = "sales" }, false},
		"value":        {func(k *keyspace.Keyspace) { k.Value = "total" }, false},
		"shard_by":     {func(k *keyspace.Keyspace) { k.ShardBy = "id" }, false},
	} {
		changed := order
		c.change(&changed)
		if same := keyspacesDigest([]*keyspace.Keyspace{user, &changed}) == base; same != c.same {
			t.Errorf("with another %s the digest is the same: %v", name, same)
		}
	}
	if none := keyspacesDigest(nil); none == "" || none == base {
		t.Errorf("the digest of no keyspaces is %q", none)
	}
}

func TestOnlyLiveSidecarsWithAnotherDigestDiffer(t *testing.T) {
	with := func(digest string) membership.Meta { return membership.Meta{Keyspaces: digest} }
	got := differing([]membership.Member{
		{Name: "dead", Meta: with("b"), State: membership.Dead},
		{Name: "left", Meta: with("b"), State: membership.Left},
		{Name: "other", Meta: with("b")},
		{Name: "released"},
		{Name: "same", Meta: with("a")},
		{Name: "self", Meta: with("a"), Self: true},
		{Name: "third", Meta: with("c")},
	})
	if !slices.Equal(got, []string{"other", "third"}) {
		t.Errorf("got %q", got)
	}
}
