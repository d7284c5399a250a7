package adminclient

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"
)

// Client calls the admin API of one sidecar. It is safe for concurrent use.
type Client struct {
	base    *url.URL
	token   string
	timeout time.Duration
	http    *http.Client

	pollInterval time.Duration // between two polls of an Await method
	maxSilence   time.Duration // how long polls may keep failing before an Await method gives up
}

// maxAnswer bounds the body of an answer, in bytes.
const maxAnswer = 64 << 20

// DefaultPort is the port of a sidecar's admin interface unless its configuration names another.
const DefaultPort = "6381"

// ParseAddress parses an admin address, which is host, host:port or an HTTP(S) URL, also that of the ring page. It
// reports whether addr is one of them.
func ParseAddress(addr string) (*url.URL, bool) {
	hasScheme := strings.Contains(addr, "://")
	if !hasScheme {
		addr = "http://" + addr
	}
	base, err := url.Parse(addr)
	if err != nil || base.Host == "" || base.Scheme != "http" && base.Scheme != "https" {
		return nil, false
	}
	if !hasScheme && base.Port() == "" {
		if strings.Trim(base.Host, "0123456789") == "" { // a port alone, which a resolver would take for an address
			return nil, false
		}
		base.Host = net.JoinHostPort(base.Hostname(), DefaultPort)
	}
	// Any other path is the prefix under which a proxy serves the sidecar.
	base.Path, base.RawPath = strings.TrimSuffix(strings.TrimSuffix(base.Path, "/"), "/ring"), ""
	base.RawQuery, base.Fragment = "", ""
	return base, true
}

// New returns a client of the sidecar at base. The token may be empty. The timeout bounds each request; methods for
// which the sidecar scans shards or cache servers add the sidecar's own time limit to it.
func New(base *url.URL, token string, timeout time.Duration) *Client {
	return &Client{
		base: base, token: token, timeout: timeout,
		// The token must reach only the address that the user named, so the client uses no proxy and follows no
		// redirect. Requests are rare, so it keeps no connection either.
		http: &http.Client{
			Transport:     &http.Transport{DisableKeepAlives: true},
			CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		},
		pollInterval: 300 * time.Millisecond,
		maxSilence:   30 * time.Second,
	}
}

// Host is the sidecar's address, as error messages name it.
func (c *Client) Host() string { return c.base.Host }

// At returns a client of another sidecar, with the same token and timeout.
func (c *Client) At(base *url.URL) *Client {
	other := *c
	other.base = base
	return &other
}

// extended returns a client with a longer timeout.
func (c *Client) extended(by time.Duration) *Client {
	other := *c
	other.timeout += by
	return &other
}

// Answer is the answer of a JSON route.
type Answer[T any] struct {
	Value T
	// JSON is the body as the sidecar sent it, including fields that this build does not know. It is set even if
	// the body does not fit T and an error is returned, so that --json can print the answer of any version.
	JSON []byte
}

func get[T any](ctx context.Context, c *Client, path string, query url.Values) (Answer[T], error) {
	body, err := c.do(ctx, http.MethodGet, path, query, nil)
	if err != nil {
		return Answer[T]{}, err
	}
	if !json.Valid(body) {
		return Answer[T]{}, fmt.Errorf("%s answers %s with something that is not JSON: "+
			"is it the admin address of a sidecar?", c.Host(), path)
	}
	return decode[T](path, body)
}

func post[T, Request any](ctx context.Context, c *Client, path string, request Request) (Answer[T], error) {
	encoded, err := json.Marshal(request)
	if err != nil {
		return Answer[T]{}, err
	}
	body, err := c.do(ctx, http.MethodPost, path, nil, encoded)
	if err != nil {
		return Answer[T]{}, err
	}
	return decode[T](path, body)
}

func decode[T any](path string, body []byte) (Answer[T], error) {
	a := Answer[T]{JSON: body}
	if err := json.Unmarshal(body, &a.Value); err != nil {
		return a, fmt.Errorf("the answer to %s is not understood (is the sidecar of another version?): %w", path, err)
	}
	return a, nil
}

// do sends one request and returns the body of a 200 answer.
func (c *Client) do(ctx context.Context, method, path string, query url.Values, payload []byte) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	target := c.base.JoinPath(path)
	target.RawQuery = query.Encode()
	req, err := http.NewRequestWithContext(ctx, method, target.String(), bytes.NewReader(payload))
	if err != nil {
		return nil, err
	}
	req.Header.Set("Accept", "application/json")
	if method == http.MethodPost {
		req.Header.Set("Content-Type", "application/json")
	}
	if c.token != "" {
		req.Header.Set("Authorization", "Bearer "+c.token)
	}
	resp, err := c.http.Do(req)
	if err != nil {
		err = c.transportError(ctx, err)
		if method == http.MethodPost && ctx.Err() != nil {
			err = fmt.Errorf("%w; the change may have been made: look with ringside ring", err)
		}
		return nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswer+1))
	switch {
	case err != nil:
		return nil, c.transportError(ctx, err)
	case len(body) > maxAnswer:
		return nil, fmt.Errorf("%s answers %s with more than %d bytes", c.Host(), path, maxAnswer)
	case resp.StatusCode != http.StatusOK:
		return nil, c.statusError(method, path, resp.StatusCode, body)
	}
	return body, nil
}
