package sentinel

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"

	"ringside/internal/rig"
	"ringside/resp"
)

func TestMain(m *testing.M) { rig.Main(m) }

// scripted is a Sentinel whose replies a test sets.
type scripted struct {
	mu          sync.Mutex
	replies     map[string]string // by the first two words of a command, in lower case
	subscribers []net.Conn
}

func array(words ...string) string { return string(resp.AppendCommandString(nil, words...)) }

func master(flags, port, epoch string) string {
	return array("ip", "10.0.0.1", "port", port, "runid", "run", "flags", flags, "config-epoch", epoch)
}

func (s *scripted) start(t *testing.T) Group {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	rig.Must(t, err)
	t.Cleanup(func() { _ = listener.Close() })
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			go s.serve(conn)
		}
	}()
	return Group{Master: "m", Addrs: []string{listener.Addr().String()}, Timeout: rig.Limit}
}

func (s *scripted) serve(conn net.Conn) {
	defer conn.Close()
	var unread []byte
	for buf := make([]byte, 1024); ; {
		command, n, _ := resp.Decode(unread)
		if n == 0 {
			n, err := conn.Read(buf)
			if err != nil {
				return
			}
			unread = append(unread, buf[:n]...)
			continue
		}
		unread = unread[n:]
		words := strings.ToLower(command.Elems[0].Text + " " + command.Elems[1].Text)
		s.mu.Lock()
		reply, known := s.replies[words]
		if strings.HasPrefix(words, "subscribe") {
			s.subscribers = append(s.subscribers, conn)
		} else if !known {
			reply = "-ERR unknown command, with args beginning with: " + words + "\r\n"
		}
		s.mu.Unlock()
		fmt.Fprint(conn, reply)
	}
}

func TestWhatASentinelSays(t *testing.T) {
	for name, c := range map[string]struct {
		replies  map[string]string
		password string
		want     Answer
		fault    string
	}{
		"at rest": {replies: map[string]string{"sentinel master": master("master", "1", "4")},
			want: Answer{Addr: "10.0.0.1:1", RunID: "run", Epoch: 4}},
		"the leader of a failover": {replies: map[string]string{
			"sentinel master":                  master("s_down,master,failover_in_progress", "1", "5"),
			"sentinel get-master-addr-by-name": array("::1", "2"),
		}, want: Answer{Addr: "[::1]:2", Epoch: 5}},
		"another name": {replies: map[string]string{"sentinel master": "-ERR No such master with that name\r\n"},
			fault: "ERR No such master with that name"},
		"no epoch": {replies: map[string]string{"sentinel master": master("master", "1", "")}, fault: errStrangeAnswer.Error()},
		"no login": {replies: map[string]string{"sentinel master": "-NOAUTH Authentication required.\r\n"},
			fault: ErrLogin.Error()},
		"it repeats the password": {password: "secret", fault: "ERR unknown command"},
	} {
		g := (&scripted{replies: c.replies}).start(t)
		g.Password = c.password
		got := g.Ask(t.Context())[0]
		if c.fault != "" && strings.HasSuffix(fmt.Sprint(got.Err), c.fault) {
			got.Err = nil
		}
		if c.want.Sentinel = g.Addrs[0]; got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}

func TestAWatchTellsOfAFailoverWhileAnotherSentinelHangs(t *testing.T) {
	s := &scripted{replies: map[string]string{"sentinel master": master("master", "1", "4")}}
	g := s.start(t)
	g.Addrs = append((&scripted{replies: map[string]string{"hello 2": ""}}).start(t).Addrs, g.Addrs...)
	news := make(chan struct{}, 2)
	w := g.Watch(context.Background(), func() { news <- struct{}{} })
	defer w.Close()
	<-news
	rig.Await(t, "the watch subscribes", func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, conn := range s.subscribers {
			s.replies["sentinel master"] = master("master", "2", "5")
			fmt.Fprint(conn, array("message", "+switch-master", "m 10.0.0.1 1 10.0.0.1 2"))
		}
		return len(s.subscribers) > 0
	})
	<-news
	if got, err := Latest(w.Answers()); err != nil || got.Addr != "10.0.0.1:2" || got.Epoch != 5 {
		t.Errorf("%+v, %v", got, err)
	}
}

func TestLatestGoesByTheEpoch(t *testing.T) {
	down := Answer{Err: errors.New("down")}
	if got, err := Latest([]Answer{down, {Addr: "a"}, {Addr: "b", Epoch: 2}, {Addr: "c", Epoch: 1}}); err != nil || got.Addr != "b" {
		t.Errorf("%+v, %v", got, err)
	}
	if _, err := Latest([]Answer{down}); !errors.Is(err, down.Err) {
		t.Error(err)
	}
}

func FuzzHello(f *testing.F) {
	const first = "10.0.0.9,26379,id,3,m,10.0.0.1,6379,3"
	for _, seed := range []string{first, "", "::1,26379,id,3,m,::1,6379,3", "10.0.0.8,26379,id,3,other,10.0.0.1,6379,3"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		var g Group
		for _, hello := range []string{first, text, text} {
			g.noteHello(hello)
		}
		if g.Master != "m" || g.Addrs[0] != "10.0.0.9:26379" || len(slices.Compact(slices.Clone(g.Addrs))) != len(g.Addrs) ||
			len(g.Addrs) > 1 && !strings.Contains(text, ",m,") {
			t.Errorf("%+v", g)
		}
	})
}
