package adminclient

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"syscall"

	"ringside/internal/display"
)

// transportError explains a request that got no answer.
func (c *Client) transportError(ctx context.Context, err error) error {
	host := c.Host()
	if wrapper, ok := errors.AsType[*url.Error](err); ok {
		err = wrapper.Err // the wrapper only repeats the URL
	}
	var timeout net.Error
	var dns *net.DNSError
	switch {
	case errors.Is(context.Cause(ctx), context.Canceled):
		return errors.New("interrupted")
	case errors.As(err, &timeout) && timeout.Timeout():
		return fmt.Errorf("%s did not answer within %v: wait longer with --timeout, "+
			"or ask another sidecar with --admin", host, c.timeout)
	case errors.Is(err, syscall.ECONNREFUSED):
		return fmt.Errorf("no sidecar listens on %s: start one (ringside serve), or name another with --admin", host)
	case errors.As(err, &dns):
		return fmt.Errorf("the host of --admin %s is not known: %w", host, err)
	case errors.Is(err, io.EOF):
		return fmt.Errorf("%s closed the connection without an answer: if the sidecar has stopped, a change may "+
			"have been made all the same; if that is its Redis address, name the admin one with --admin", host)
	case strings.Contains(err.Error(), "malformed HTTP"):
		// The user has probably given the sidecar's Redis address. net/http has no error value for this case.
		return fmt.Errorf("%s does not speak HTTP: name the admin address, not the Redis one, with --admin", host)
	}
	return fmt.Errorf("asking %s: %w", host, err)
}

// statusError explains an answer whose status is not 200.
func (c *Client) statusError(method, path string, status int, body []byte) error {
	host, reason := c.Host(), reasonIn(body)
	switch status {
	case http.StatusUnauthorized, http.StatusForbidden:
		if method == http.MethodPost && status == http.StatusForbidden {
			return fmt.Errorf("%s takes no changes: %s", host, reason)
		}
		if c.token == "" {
			return fmt.Errorf("%s wants a token: set RINGSIDE_TOKEN, or --token", host)
		}
		return fmt.Errorf("%s refuses the token: %s", host, reason)
	case http.StatusNotFound:
		if json.Valid(body) && !strings.Contains(reason, path) { // the route exists; a server, move or table does not
			return notFoundError(reason)
		}
		return fmt.Errorf("%s does not know %s (%s): is it the admin address of a sidecar of this version?",
			host, path, reason)
	case http.StatusBadRequest, http.StatusConflict:
		return errors.New(reason)
	}
	err := fmt.Errorf("%s answers %d %s: %s", host, status, http.StatusText(status), reason)
	if status == http.StatusServiceUnavailable {
		return UnavailableError{err}
	}
	return err
}

// UnavailableError is the answer of a sidecar that cannot serve a request at present, as before its first topology.
type UnavailableError struct{ error }

// notFoundError adds to the sidecar's reason the command that lists what exists.
func notFoundError(reason string) error {
	switch {
	case strings.HasPrefix(reason, "there is no shard "), strings.HasPrefix(reason, "there is no cache server "):
		return fmt.Errorf("%s: ringside ring lists those that there are", reason)
	case strings.HasPrefix(reason, "there is no move "):
		return fmt.Errorf("%s: ringside move status lists the latest", reason)
	}
	return errors.New(reason)
}

// maxReason bounds how much of a plain-text error is shown, in bytes.
const maxReason = 300

// reasonIn returns the message of {"error": "..."}, or else the first line of the body.
func reasonIn(body []byte) string {
	var answer struct {
		Error string `json:"error"`
	}
	if json.Unmarshal(body, &answer) == nil && answer.Error != "" {
		return display.Printable(display.OneLine(answer.Error))
	}
	line, _, _ := bytes.Cut(bytes.TrimSpace(body), []byte("\n"))
	if len(line) == 0 {
		return "no reason given"
	}
	return display.Printable(string(line[:min(len(line), maxReason)]))
}
