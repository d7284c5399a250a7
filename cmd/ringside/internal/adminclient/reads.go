package adminclient

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"ringside/sidecar/admin"
	"ringside/sidecar/topology"
)

// Health returns the text of /healthz, which succeeds while the process runs.
func (c *Client) Health(ctx context.Context) ([]byte, error) {
	return c.do(ctx, http.MethodGet, "/healthz", nil, nil)
}

// Ready returns the text of /readyz, which succeeds while the sidecar can serve clients.
func (c *Client) Ready(ctx context.Context) ([]byte, error) {
	return c.do(ctx, http.MethodGet, "/readyz", nil, nil)
}

// Metrics returns the sidecar's metrics in the Prometheus text format.
func (c *Client) Metrics(ctx context.Context) ([]byte, error) {
	return c.do(ctx, http.MethodGet, "/metrics", nil, nil)
}

// Ring is the answer of /ring without the tables of vnode owners.
type Ring struct {
	admin.Ring
	// PlainShares has an entry for each of Caches if plain keys are placed otherwise than the copies of rows.
	PlainShares []struct {
		Share float64 `json:"share"`
	} `json:"plain_shares"`
}

// Ring returns the cache servers, the shards and the overrides.
func (c *Client) Ring(ctx context.Context) (Answer[Ring], error) {
	return get[Ring](ctx, c, "/ring", nil)
}

// Lookup returns the cache server of a key of database db and, for a row, its shard.
func (c *Client) Lookup(ctx context.Context, db int, key string) (Answer[topology.Location], error) {
	query := url.Values{"key": {key}}
	if db != 0 {
		query.Set("database", strconv.Itoa(db))
	}
	answer, err := get[topology.Location](ctx, c, "/ring/lookup", query)
	if err == nil && answer.Value.Database != db { // an older build ignores the parameter
		err = fmt.Errorf("%s knows only database 0: ask a newer sidecar with --admin", c.Host())
		return Answer[topology.Location]{}, err
	}
	return answer, err
}

// Members returns the sidecars that this one knows, itself included.
func (c *Client) Members(ctx context.Context) (Answer[admin.MemberList], error) {
	return get[admin.MemberList](ctx, c, "/members", nil)
}

// Pools returns the state of the sidecar's own connections to the shards.
func (c *Client) Pools(ctx context.Context) (Answer[admin.PoolList], error) {
	return get[admin.PoolList](ctx, c, "/pools", nil)
}

// HotKeys returns the keys that the sidecar's clients have used most lately.
func (c *Client) HotKeys(ctx context.Context) (Answer[admin.HotKeys], error) {
	return get[admin.HotKeys](ctx, c, "/hotkeys", nil)
}

// Statements returns the cluster's first n shapes of SQL statements.
func (c *Client) Statements(ctx context.Context, by admin.StatementOrder, n int) (Answer[admin.Statements], error) {
	return get[admin.Statements](ctx, c, "/statements", url.Values{"by": {string(by)}, "n": {strconv.Itoa(n)}})
}

// StatementForms returns the forms of the cluster's queries.
func (c *Client) StatementForms(ctx context.Context) (Answer[admin.StatementForms], error) {
	return get[admin.StatementForms](ctx, c, "/statements/forms", nil)
}

// Progress returns the cluster's identity, its problems and the changes in progress. Its Format is 0 if the sidecar's
// build predates formats; such a build reports no weights, cancellations or adoptions.
func (c *Client) Progress(ctx context.Context) (Answer[admin.Progress], error) {
	return get[admin.Progress](ctx, c, "/changes", nil)
}

// cacheScanLimit covers the longest time that a sidecar spends on /verify.
const cacheScanLimit = 50 * time.Second

// VerifyCache compares a random sample of cached rows with their shards.
func (c *Client) VerifyCache(ctx context.Context, sample int) (Answer[admin.Verification], error) {
	query := url.Values{"sample": {strconv.Itoa(sample)}}
	return get[admin.Verification](ctx, c.extended(cacheScanLimit), "/verify", query)
}

// RawNodes combines /members, /ring, /pools and the problems of /changes, without the tables of vnode owners. The parts
// stay undecoded, so they keep the fields that this build does not know.
type RawNodes struct {
	Members   json.RawMessage `json:"members"`
	Epoch     json.RawMessage `json:"epoch"`
	Caches    json.RawMessage `json:"caches"`
	Shards    json.RawMessage `json:"shards"`
	Databases json.RawMessage `json:"databases,omitempty"`
	Pools     RawPools        `json:"pools"`
	Problems  []string        `json:"problems"`

	PlainShares json.RawMessage `json:"plain_shares,omitempty"`
}

// RawPools is the undecoded answer of /pools.
type RawPools struct {
	Shards json.RawMessage `json:"shards"`
	SQL    json.RawMessage `json:"sql,omitempty"`
}

// RawNodes fetches the four routes.
func (c *Client) RawNodes(ctx context.Context) (RawNodes, error) {
	pools, err := get[RawPools](ctx, c, "/pools", nil)
	if err != nil {
		return RawNodes{}, err
	}
	ring, err := get[RawNodes](ctx, c, "/ring", nil)
	if err != nil {
		return RawNodes{}, err
	}
	members, err := get[RawNodes](ctx, c, "/members", nil)
	if err != nil {
		return RawNodes{}, err
	}
	progress, err := c.Progress(ctx)
	if err != nil {
		return RawNodes{}, err
	}
	nodes := ring.Value
	nodes.Problems = append([]string{}, progress.Value.Problems...) // [] in JSON, not null
	nodes.Members, nodes.Pools = members.Value.Members, pools.Value
	return nodes, nil
}
