package redisinfo

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"
)

const (
	info = "# Memory\r\nused_memory_rss:9\r\nused_memory:7\r\nmaster_host:::1\r\ndbfilename:x\r\n\r\n" +
		"# Keyspace\r\ndb0:keys=3,expires=2,avg_ttl=10,subexpiry=0\r\ndb20:keys=4\r\n"
	list = "id=7 addr=127.0.0.1:9 laddr=127.0.0.1:1 name=a=b age=3 idle=2 flags=N db=1 cmd=get lib-name=c\nid=x name=\n"
)

func TestAFieldIsFoundByItsWholeName(t *testing.T) {
	for name, want := range map[string]struct {
		text   string
		number int64
	}{"used_memory": {"7", 7}, "master_host": {"::1", 0}, "memory": {}, "used": {}} {
		if text, n := Field(info, name), Number(info, name); text != want.text || n != want.number {
			t.Errorf("%s: %q and %d, want %v", name, text, n, want)
		}
	}
}

func TestAMalformedDatabaseIsNotTakenForEmpty(t *testing.T) {
	want := map[int]Database{0: {3, 2, 10}, 20: {Keys: 4}}
	for line, malformed := range map[string]bool{"": false, "db-1:keys=1": false, "db1:many": true, "db1:keys=": true} {
		if got, err := Databases(line + "\r\n" + info); !maps.Equal(got, want) || (err != nil) != malformed {
			t.Errorf("%q: %v, %v", line, got, err)
		}
	}
}

func TestEachLineIsAClient(t *testing.T) {
	want := []Client{{
		ID: 7, Name: "a=b", Addr: "127.0.0.1:9", Age: 3 * time.Second, Idle: 2 * time.Second,
		Database: 1, Flags: "N", Command: "get",
	}, {}}
	if got := Clients(list); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func FuzzReplies(f *testing.F) {
	f.Add(info)
	f.Add(list)
	f.Fuzz(func(t *testing.T, reply string) {
		all, _ := Databases(reply)
		for n := range all {
			if n < 0 { // callers index arrays with it
				t.Errorf("database %d", n)
			}
		}
		if clients, lines := len(Clients(reply)), strings.Count(reply, "\n")+1; clients > lines {
			t.Errorf("%d clients in %d lines", clients, lines)
		}
	})
}
