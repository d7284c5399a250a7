package keys

import (
	"bufio"
	"fmt"
	"io"
	"strconv"
	"strings"
	"sync"

	"ringside/internal/rig"
	"ringside/resp"
)

// A filter sees each command but GET and SET before the server does. It may change the arguments, and delay the command
// together with all later ones of its connection.
type filter func(command []string)

// filters are those of one relay. A test may add one while commands pass.
type filters struct {
	mu  sync.Mutex
	all []filter
}

func (f *filters) add(next filter) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.all = append(f.all, next)
}

func (f *filters) tap() (toServer, toClient rig.Copier) { return f.forward, nil }

// forward passes commands on until either side ends. It sends a pipeline of GET and SET in few writes, since those fill
// and read the datasets.
func (f *filters) forward(server io.Writer, client io.Reader) error {
	in, out := bufio.NewReader(client), bufio.NewWriter(server)
	for {
		command, err := readCommand(in)
		if err == nil && !is(command, "get") && !is(command, "set") {
			err = out.Flush()
			f.apply(command)
		}
		if err == nil {
			_, err = out.Write(resp.AppendCommandString(out.AvailableBuffer(), command...))
		}
		if err == nil && in.Buffered() == 0 {
			err = out.Flush()
		}
		if err != nil {
			return err
		}
	}
}

func (f *filters) apply(command []string) {
	f.mu.Lock()
	all := f.all
	f.mu.Unlock()
	for _, one := range all {
		one(command)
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
