package propose

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"ringside/internal/twempool"
	"ringside/sidecar/config"
	"ringside/sidecar/topology"
)

// pool is a server pool of twemproxy.
type pool struct {
	name         string
	servers      []server
	listen       string // host:port, or the path of a socket
	socketMode   string // in octal; empty: not given
	password     string // redis_auth, which clients send and the servers want
	database     int
	hash         string
	distribution string
	hashTag      string
	timeout      time.Duration // 0: none
	maxClients   int           // 0: no limit
	ejects       bool
	others       []string // the settings without a counterpart
}

var yamlLine = regexp.MustCompile(`line [0-9]+`)

// parsePool reads the named pool of a twemproxy configuration, or its only one for Redis if name is empty. Errors quote
// no line of the file, which may be redis_auth.
func parsePool(text []byte, name string) (*pool, error) {
	var file map[string]map[string]yaml.Node
	if err := yaml.Unmarshal(text, &file); err != nil || len(file) == 0 {
		where := ""
		if line := yamlLine.FindString(fmt.Sprint(err)); line != "" {
			where = " (" + line + ")"
		}
		return nil, fmt.Errorf("it is not a configuration of twemproxy, which is YAML with a mapping of pools%s", where)
	}
	var names, forRedis []string
	for n, settings := range file {
		if names = append(names, n); settings["redis"].Value == "true" {
			forRedis = append(forRedis, n)
		}
	}
	slices.Sort(names)
	slices.Sort(forRedis)
	switch {
	case name != "" && !slices.Contains(names, name):
		return nil, fmt.Errorf("it has no pool %q: give --pool one of %s", name, strings.Join(names, ", "))
	case name == "" && len(forRedis) > 1:
		return nil, fmt.Errorf("it has the Redis pools %s, and each becomes a cluster of its own: choose one with --pool",
			strings.Join(forRedis, ", "))
	case name == "":
		name = append(forRedis, names...)[0]
	}
	if !slices.Contains(forRedis, name) {
		return nil, fmt.Errorf("pool %s is for memcached (no `redis: true`), and ringside speaks only Redis", name)
	}
	p := &pool{name: name}
	for _, key := range slices.Sorted(maps.Keys(file[name])) {
		value := file[name][key]
		if err := p.set(key, &value); err != nil {
			return nil, fmt.Errorf("line %d: %s of pool %s %w", value.Line, key, name, err)
		}
	}
	if len(p.servers) == 0 {
		return nil, fmt.Errorf("pool %s has no servers", name)
	}
	return p, nil
}

func (p *pool) set(key string, node *yaml.Node) (err error) {
	if node.Alias != nil {
		node = node.Alias
	}
	switch key {
	case "redis":
	case "servers":
		for _, item := range node.Content {
			s, err := parsePoolServer(item.Value)
			if err != nil {
				return err
			}
			p.servers = append(p.servers, s)
		}
	case "listen":
		p.listen, p.socketMode, _ = strings.Cut(node.Value, " ")
		if !strings.HasPrefix(p.listen, "/") && portOf(p.listen) == 0 {
			return errors.New("must be host:port, or the path of a socket")
		}
	case "redis_auth":
		p.password = node.Value
	case "redis_db":
		p.database, err = number(node)
	case "hash":
		p.hash = node.Value
	case "distribution":
		p.distribution = node.Value
	case "hash_tag":
		p.hashTag = node.Value
	case "timeout":
		var ms int
		ms, err = number(node)
		p.timeout = time.Duration(ms) * time.Millisecond
	case "client_connections":
		p.maxClients, err = number(node)
	case "auto_eject_hosts":
		p.ejects = node.Value == "true"
	default:
		p.others = append(p.others, key)
	}
	return err
}

func number(node *yaml.Node) (int, error) {
	n, err := strconv.ParseUint(node.Value, 10, 31)
	if err != nil {
		return 0, errors.New("must be a whole number")
	}
	return int(n), nil
}

// poolServer matches "host:port:weight name". As in twemproxy, the host may have colons.
var poolServer = regexp.MustCompile(`^(\S+):([0-9]+):([0-9]{1,6})(?:\s+(.+))?$`)

func parsePoolServer(text string) (s server, err error) {
	m := poolServer.FindStringSubmatch(text)
	switch {
	case strings.HasPrefix(text, "/"):
		return s, errors.New("has a Unix socket, and ringside reaches cache servers by TCP only: give that server a port")
	case m == nil:
		return s, fmt.Errorf("has %q: a server is host:port:weight, and then a name or none", config.Redact(text))
	}
	if s.Cache, err = config.ParseCacheAddress(net.JoinHostPort(strings.Trim(m[1], "[]"), m[2])); err != nil {
		return s, fmt.Errorf("has an address that %w", err)
	}
	s.Weight, _ = strconv.Atoi(m[3]) // at most six digits
	s.Name = strings.ToLower(m[4])
	s.pooled = twempool.Server{Name: cmp.Or(m[4], twempool.DefaultName(m[1], m[2])), Weight: uint32(s.Weight)}
	return s, nil
}

// takePool takes the servers, the password and the listen address from a pool.
func (d *draft) takePool(p *pool) {
	d.pool, d.servers = p, p.servers
	if p.password != "" {
		for i := range d.servers {
			d.servers[i].Password = config.Secret(p.password)
		}
		d.refer(variable{cachePasswordVariable, p.password, "redis_auth of pool " + p.name})
	}
	switch {
	case d.Listen != "" || p.listen == "":
		p.socketMode = ""
	case strings.HasPrefix(p.listen, "/"):
		d.Listen = "unix:" + p.listen
	case isRemote(p.listen):
		d.Listen, p.socketMode = freeLoopback(portOf(p.listen), nil), ""
		d.warnf("twemproxy listens on %s, and the sidecar on loopback: run one beside each application, "+
			"or give --listen", p.listen)
	default:
		d.Listen, p.socketMode = p.listen, ""
	}
}

// warnOfPool says how ringside differs from the pool. The servers have been surveyed.
func (d *draft) warnOfPool() error {
	p, spread := d.pool, len(d.servers) > 1
	switch {
	case p.database == 0:
	case !slices.ContainsFunc(d.servers, func(s server) bool { return s.keys[p.database] > 0 }):
		// With redis_auth too, twemproxy sends SELECT before AUTH, and goes on in database 0 after the refusal.
		d.warnf("redis_db %d holds no keys, so ringside takes those of database 0 for the pool's. twemproxy itself "+
			"uses database 0 if the servers want a password", p.database)
		p.database = 0
	case !spread && p.database < topology.Databases:
		d.warnf("twemproxy shows redis_db %d to its clients as database 0, and ringside does not: the application must "+
			"select database %[1]d, as in %s/%[1]d", p.database, d.clientURL())
	case !spread || slices.ContainsFunc(d.servers, func(s server) bool { return s.keys[0] > 0 }):
		return fmt.Errorf("pool %s has redis_db %d, and ringside needs its keys in database 0: move other keys "+
			"out of that, stop twemproxy, run SWAPDB 0 %[2]d on each server, and remove redis_db from the file",
			p.name, p.database)
	default:
		d.warnf("redis_db %d has no counterpart, since ringside spreads database 0 only: stop twemproxy, then run "+
			"SWAPDB 0 %[1]d on each server before the sidecar starts", p.database)
	}
	d.warnOfPlacement()
	if spread && p.hashTag != "" && p.hashTag != "{}" {
		d.warnf("hash_tag %q has no counterpart on the ring, whose tag is always in braces: scripts or commands "+
			"that use several keys with such a tag get CROSSSLOT", p.hashTag)
	}
	if spread && p.ejects {
		d.warnf("auto_eject_hosts becomes `plain_keys: disposable`. Unlike twemproxy, ringside empties a server that " +
			"returns or has restarted, so that no outdated value is read")
	}
	switch {
	case p.timeout > 0:
	case d.database != nil:
		d.warnf("the pool has no timeout, but limits.reply_timeout keeps its default: reads of rows wait that long " +
			"for a silent cache server")
	case spread:
		d.warnf("the pool has no timeout, so one silent server holds up every connection that uses it: lower " +
			"limits.reply_timeout to have its keys fail instead")
	}
	if len(p.others) > 0 {
		d.warnf("these settings of twemproxy have no counterpart: %s", strings.Join(p.others, ", "))
	}
	return nil
}
