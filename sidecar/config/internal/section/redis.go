package section

// Redis is what the application connects to.
type Redis struct {
	Listen     string   `yaml:"listen"`      // IP:port, or unix:/path; default 127.0.0.1:6380
	SocketMode FileMode `yaml:"socket_mode"` // permissions of the Unix socket; default 0600
	Password   Secret   `yaml:"password"`    // empty: none; needed when others than this machine can connect
	MaxClients int      `yaml:"max_clients"` // default 10000
	// Users log in by name, beside the default user. It is a pointer so that Redis stays comparable; see NamedUsers.
	Users *[]RedisUser `yaml:"users"`

	// SplitTransactions lets a MULTI without WATCH span cache servers. Each server's part is atomic.
	SplitTransactions bool `top:"split_transactions"`
	// Twemproxy places database 0 of a first topology as a pool of twemproxy does; nil: the ring places it.
	Twemproxy *Twemproxy `top:"twemproxy"`
}

// RedisUser is a login of the Redis port: AUTH name password.
type RedisUser struct {
	Name     string `yaml:"name"`
	Password Secret `yaml:"password"`
	ReadOnly bool   `yaml:"read_only"` // commands that may write get NOPERM
}

// NamedUsers returns the users beside the default one.
func (r Redis) NamedUsers() []RedisUser {
	if r.Users == nil {
		return nil
	}
	return *r.Users
}
