package twempool

import (
	"fmt"
	"hash/crc32"
	"hash/fnv"
	"math"
	"strconv"
	"strings"
	"testing"
)

// unnamedServers returns n servers that the pool's file gives no names. The third has the port of memcached.
func unnamedServers(n int, weightOf func(i int) int) []Server {
	var servers []Server
	for i := range n {
		port := "7311"
		if i == 2 {
			port = "11211"
		}
		servers = append(servers, Server{Name: DefaultName("127.0.77."+strconv.Itoa(i+1), port), Weight: uint32(weightOf(i))})
	}
	return servers
}

// Guards the placement against what twemproxy 0.5.0 did on x86: each checksum is of the indexes of the servers that got
// the keys. With 25 equal servers, its rounding gives each one fewer than 160 points.
func TestKeysGoWhereTwemproxySentThem(t *testing.T) {
	type pool struct {
		tag     string
		servers []Server
	}
	equal := pool{"", unnamedServers(25, func(int) int { return 1 })}
	weighted := pool{"{}", unnamedServers(11, func(i int) int { return 1 + i*i%7 })}
	for _, test := range []struct {
		pool
		hash, distribution string
		checksum           uint32
	}{
		{equal, "fnv1a_64", "ketama", 0x86a8ddb5},
		{equal, "fnv1a_64", "modula", 0xe42e773a},
		{equal, "murmur", "ketama", 0xbc7b39b9},
		{equal, "murmur", "modula", 0x01875b88},
		{equal, "md5", "ketama", 0xbc9aa096},
		{equal, "md5", "modula", 0xa4d477d9},
		{equal, "crc32a", "ketama", 0xd83c1fc4},
		{equal, "crc32a", "modula", 0xe9ba47da},
		{equal, "crc16", "ketama", 0x7c2d9e94},
		{equal, "crc16", "modula", 0x5ec2082b},
		{weighted, "fnv1a_64", "ketama", 0xe28215fb},
		{weighted, "fnv1a_64", "modula", 0x4ec96c3a},
		{weighted, "murmur", "ketama", 0x0b8b9549},
		{weighted, "murmur", "modula", 0xf21deadf},
		{weighted, "md5", "ketama", 0x8238a5ba},
		{weighted, "md5", "modula", 0xc87d58a4},
		{weighted, "crc32a", "ketama", 0xe24a1c0f},
		{weighted, "crc32a", "modula", 0x828a6826},
		{weighted, "crc16", "ketama", 0x5b073708},
		{weighted, "crc16", "modula", 0x36b1f089},
	} {
		p, err := New(Settings{Hash: test.hash, Distribution: test.distribution, HashTag: test.tag}, test.servers)
		if err != nil {
			t.Fatal(err)
		}
		var indexes []byte
		for i := range 1000 {
			for _, form := range []string{"user:%d", "größe:%d", "\xff\x80%d", "x{%d}y{z}", "{}%d"} {
				indexes = append(indexes, byte(p.ServerOf(fmt.Appendf(nil, form, i))))
			}
		}
		indexes = append(indexes, byte(p.ServerOf(nil)))
		if got := crc32.ChecksumIEEE(indexes); got != test.checksum {
			t.Errorf("%s, %s, %d servers: checksum %#08x", test.hash, test.distribution, len(test.servers), got)
		}
	}
}

// Guards that the unsigned variant is the low half of the standard FNV-1a, which reads bytes as unsigned.
func TestUnsignedFNV(t *testing.T) {
	key := []byte("größe")
	standard := fnv.New64a()
	_, _ = standard.Write(key) // a hash does not fail
	if got := hashNamed(FNVUnsigned)(key); got != uint32(standard.Sum64()) || got == hashNamed(FNV)(key) {
		t.Errorf("got %#x", got)
	}
}

func TestSharesAreThoseOfTheKeys(t *testing.T) {
	const keys = 50_000
	for _, distribution := range []string{Ketama, Modula} {
		p, err := New(Settings{Hash: "md5", Distribution: distribution}, unnamedServers(3, func(i int) int { return 1 + i }))
		if err != nil {
			t.Fatal(err)
		}
		counted := make([]float64, 3)
		for i := range keys {
			counted[p.ServerOf([]byte(strconv.Itoa(i)))] += 1.0 / keys
		}
		for i, share := range p.Shares() {
			if math.Abs(share-counted[i]) > 0.01 {
				t.Errorf("%s: server %d has the share %.3f, and %.3f of the keys", distribution, i, share, counted[i])
			}
		}
	}
}

func TestPoolsThatCannotBePlaced(t *testing.T) {
	usual, one := Settings{Hash: FNV, Distribution: Ketama}, []Server{{"a", 1}}
	for _, test := range []struct {
		settings Settings
		servers  []Server
		want     string
	}{
		{Settings{Hash: "jenkins", Distribution: Ketama}, one, `hash "jenkins" is not one of`},
		{Settings{Hash: FNV, Distribution: "random"}, one, `distribution "random"`},
		{Settings{Hash: FNV, Distribution: Ketama, HashTag: "{"}, one, "hash_tag"},
		{usual, nil, "no servers"},
		{usual, []Server{{"a", 1}, {"a", 1}}, "used twice"},
		{usual, []Server{{"a", 0}}, "weight 0"},
		{usual, []Server{{"a", math.MaxUint32}, {"b", 1}}, "32 bits"},
	} {
		if _, err := New(test.settings, test.servers); err == nil || !strings.Contains(err.Error(), test.want) {
			t.Errorf("%+v, %v: %v, want %s", test.settings, test.servers, err, test.want)
		}
	}
}
