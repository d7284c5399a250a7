package keys

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"sync"
	"testing"

	"ringside/resp"
)

// A filter sees each command before the server does. It may change the arguments, and delay the command together with
// all later ones of its connection.
type filter func(command []string)

// A relay stands between the sidecars and one cache server. It also keeps the server's address reserved while the
// server is dead.
type relay struct {
	listener net.Listener
	work     sync.WaitGroup

	mu      sync.Mutex // guards the following
	target  string     // empty: the server is dead
	filters []filter
}

func newRelay(t *testing.T) *relay {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	r := &relay{listener: listener}
	r.work.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			r.work.Go(func() { r.serve(client) })
		}
	})
	// The cleanups of sidecars, servers and traps run earlier, and end all connections.
	t.Cleanup(func() {
		_ = listener.Close() // Accept reports it
		r.work.Wait()
	})
	return r
}

func (r *relay) addr() string { return r.listener.Addr().String() }

func (r *relay) leadTo(target string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.target = target
}

func (r *relay) addFilter(f filter) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.filters = append(r.filters, f)
}

func (r *relay) settings() (target string, filters []filter) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.target, r.filters
}

func (r *relay) serve(client net.Conn) {
	defer client.Close()
	target, _ := r.settings()
	if target == "" {
		return
	}
	server, err := net.Dial("tcp", target)
	if err != nil {
		return
	}
	defer server.Close()
	r.work.Go(func() {
		_, _ = io.Copy(client, server) // either side may be killed
		_ = client.Close()
	})
	r.forward(server, bufio.NewReader(client))
}

// forward passes commands on until either side fails.
func (r *relay) forward(server io.Writer, client *bufio.Reader) {
	for {
		command, err := readCommand(client)
		if err != nil {
			return
		}
		_, filters := r.settings()
		for _, f := range filters {
			f(command)
		}
		if _, err := server.Write(resp.AppendCommandString(nil, command...)); err != nil {
			return
		}
	}
}

func readCommand(in *bufio.Reader) ([]string, error) {
	count, err := readLength(in, "*")
	if err != nil {
		return nil, err
	}
	command := make([]string, count)
	for i := range command {
		size, err := readLength(in, "$")
		if err != nil {
			return nil, err
		}
		arg := make([]byte, size+len("\r\n"))
		if _, err := io.ReadFull(in, arg); err != nil {
			return nil, err
		}
		command[i] = string(arg[:size])
	}
	return command, nil
}

func readLength(in *bufio.Reader, kind string) (int, error) {
	line, err := in.ReadString('\n')
	if err != nil {
		return 0, err
	}
	number, ok := strings.CutPrefix(strings.TrimSpace(line), kind)
	if !ok {
		return 0, fmt.Errorf("%q does not begin with %s", line, kind)
	}
	return strconv.Atoi(number)
}
