package config

import (
	"fmt"
	"strings"

	"ringside/sidecar/config/internal/section"
)

// RedisUser is a login of the Redis port: AUTH name password.
type RedisUser = section.RedisUser

func (c *Config) checkRedisUsers(d *decoder) {
	names := unique{d, map[string]string{}}
	for i, u := range c.Redis.NamedUsers() {
		path := fmt.Sprintf("redis.users[%d]", i)
		switch {
		case u.Name == "":
			d.fault(path+".name", "%s.name is missing", path)
		case u.Name == "default":
			d.fault(path+".name", "%s.name is default: give that user's password as redis.password", path)
		case strings.ContainsFunc(u.Name, func(r rune) bool { return r <= ' ' }):
			d.fault(path+".name", "%s.name has a space or a control character, which Redis does not allow either", path)
		}
		names.add(path+".name", u.Name, false)
		if u.Password == "" {
			d.fault(path+".password", "%s.password is missing", path)
		}
	}
}
