package twempool

import (
	"bytes"
	"cmp"
	"crypto/md5"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"sort"
	"strings"
)

// The supported distributions.
const (
	Ketama = "ketama"
	Modula = "modula"
)

// Settings are those of a pool that decide where its keys go, beside its servers.
type Settings struct {
	Hash         string `json:"hash"`
	Distribution string `json:"distribution"`
	HashTag      string `json:"hash_tag,omitempty"` // the two bytes around a key's tag; empty: keys have none
}

// Validate says which setting is not supported.
func (s Settings) Validate() error {
	switch {
	case hashNamed(s.Hash) == nil:
		return fmt.Errorf("hash %q is not one of %s", s.Hash, strings.Join(Hashes(), ", "))
	case s.Distribution != Ketama && s.Distribution != Modula:
		return fmt.Errorf("distribution %q is neither %s nor %s", s.Distribution, Ketama, Modula)
	case s.HashTag != "" && len(s.HashTag) != 2:
		return fmt.Errorf("hash_tag %q is not two ASCII characters", s.HashTag)
	}
	return nil
}

// Server is one server of a pool, as twemproxy hashes it.
type Server struct {
	Name   string `json:"name"` // see DefaultName
	Weight uint32 `json:"weight"`
}

// DefaultName returns the name of a server that the pool's file gives none. host and port are as the file spells them.
func DefaultName(host, port string) string {
	const memcachedPort = "11211"
	if port == memcachedPort {
		return host
	}
	return host + ":" + port
}

// Placement says which server of a pool has a key. It is immutable.
type Placement struct {
	hash    func(key []byte) uint32
	tag     string
	servers int
	// slots is the sum of the weights with modula, where a key's position is its hash modulo that; 0 with ketama.
	slots uint64
	// points are sorted by position. Each has the positions up to its own, and the first those behind the last too.
	points []point
}

type point struct {
	position uint32
	server   int
}

// New returns the placement of a pool. The order of the servers does not matter: twemproxy sorts them by name.
func New(settings Settings, servers []Server) (*Placement, error) {
	if err := cmp.Or(settings.Validate(), validateServers(servers)); err != nil {
		return nil, err
	}
	p := &Placement{hash: hashNamed(settings.Hash), tag: settings.HashTag, servers: len(servers)}
	total := totalWeight(servers)
	if settings.Distribution == Modula {
		p.slots = total
	}
	var taken uint32
	for _, i := range sortedByName(servers) {
		if settings.Distribution == Modula {
			taken += servers[i].Weight
			p.points = append(p.points, point{position: taken - 1, server: i})
			continue
		}
		for _, position := range ketamaPositions(servers[i], total, len(servers)) {
			p.points = append(p.points, point{position: position, server: i})
		}
	}
	slices.SortStableFunc(p.points, func(a, b point) int { return cmp.Compare(a.position, b.position) })
	return p, nil
}

func validateServers(servers []Server) error {
	if len(servers) == 0 {
		return errors.New("there are no servers")
	}
	names := map[string]bool{}
	for _, s := range servers {
		switch {
		case s.Name == "" || names[s.Name]:
			return fmt.Errorf("the name %q of a server is empty or used twice", s.Name)
		case s.Weight == 0:
			return fmt.Errorf("server %q has the weight 0", s.Name)
		}
		names[s.Name] = true
	}
	if totalWeight(servers) > math.MaxUint32 {
		return errors.New("the sum of the weights has more than 32 bits")
	}
	return nil
}

func totalWeight(servers []Server) (total uint64) {
	for _, s := range servers {
		total += uint64(s.Weight)
	}
	return total
}

// sortedByName returns the indexes of the servers in twemproxy's order, in which shorter names come first.
func sortedByName(servers []Server) []int {
	order := make([]int, len(servers))
	for i := range order {
		order[i] = i
	}
	slices.SortFunc(order, func(i, j int) int {
		a, b := servers[i].Name, servers[j].Name
		return cmp.Or(cmp.Compare(len(a), len(b)), cmp.Compare(a, b))
	})
	return order
}

// ketamaPositions returns a server's points on the circle: four from each MD5 digest, and 160 for a server of average
// weight. The number of digests is rounded down after arithmetic in float32, which can cost a server one of them.
func ketamaPositions(s Server, totalWeight uint64, servers int) []uint32 {
	const averagePoints, pointsPerDigest = 160, 4
	share := float32(s.Weight) / float32(totalWeight)
	perServer := float32(share*averagePoints) / pointsPerDigest
	digests := int(float32(perServer * float32(servers)))
	var positions []uint32
	for n := range digests {
		sum := md5.Sum(fmt.Appendf(nil, "%s-%d", s.Name, n))
		for word := range slices.Chunk(sum[:], len(sum)/pointsPerDigest) {
			positions = append(positions, binary.LittleEndian.Uint32(word))
		}
	}
	return positions
}

// ServerOf returns the index of a key's server among those that New was given.
func (p *Placement) ServerOf(key []byte) int {
	var position uint32
	if part := p.Hashed(key); len(part) > 0 {
		position = p.hash(part)
	}
	if p.slots > 0 {
		position = uint32(uint64(position) % p.slots)
	}
	next := sort.Search(len(p.points), func(i int) bool { return p.points[i].position >= position })
	return p.points[next%len(p.points)].server
}

// Hashed returns the part of a key that places it: its tag if that is not empty, else all of it. It aliases key.
func (p *Placement) Hashed(key []byte) []byte {
	if p.tag == "" {
		return key
	}
	open := bytes.IndexByte(key, p.tag[0])
	if open < 0 {
		return key
	}
	rest := key[open+1:]
	end := bytes.IndexByte(rest, p.tag[1])
	if end <= 0 {
		return key
	}
	return rest[:end]
}

// Shares returns for each server the part of all hash values that it has.
func (p *Placement) Shares() []float64 {
	positions := float64(cmp.Or(p.slots, 1<<32))
	shares := make([]float64, p.servers)
	previous := float64(p.points[len(p.points)-1].position) - positions
	for _, point := range p.points {
		shares[point.server] += (float64(point.position) - previous) / positions
		previous = float64(point.position)
	}
	return shares
}
