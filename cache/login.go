package cache

// login is the credentials of one server.
type login struct{ username, password string }

// differsOnlyInLogin reports whether the connections that were made for c stay good for next. Redis keeps a connection
// logged in when its password changes, so a sidecar may get a new password a moment before or after the server does.
func (c ServerConfig) differsOnlyInLogin(next ServerConfig) bool {
	c.Username, c.Password = next.Username, next.Password
	return c == next
}

// credentials returns what a client that is made for c logs in with at each dial. If c has the credentials that were
// applied last, the client follows later ones. Otherwise its caller is trying others.
func (s *Servers) credentials(c ServerConfig) func() (username, password string) {
	follows := s.withLogin(c) == c
	return func() (username, password string) {
		now := c
		if follows {
			now = s.withLogin(c)
		}
		return now.Username, now.Password
	}
}

// withLogin returns c with the credentials that were applied last for its name, if any were. It takes no lock, because
// every dial calls it.
func (s *Servers) withLogin(c ServerConfig) ServerConfig {
	if all := s.logins.Load(); all != nil {
		if l, ok := (*all)[c.Name]; ok {
			c.Username, c.Password = l.username, l.password
		}
	}
	return c
}
