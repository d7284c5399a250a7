package settings

import (
	"crypto/sha256"
	"crypto/subtle"
	"fmt"

	"ringside/internal/each"
)

// User is a login by name: AUTH name password.
type User struct {
	Name, Password string
	ReadOnly       bool // commands that may write get NOPERM
}

// DefaultUser has Config.Password. As on Redis, a client is this user until it logs in as another, and needs no login
// if there is no password.
const DefaultUser = "default"

// AllUsers returns all users, the default one first.
func (c *Config) AllUsers() []User {
	all := []User{{Name: DefaultUser, Password: c.Password}}
	if c.Users != nil {
		all = append(all, *c.Users...)
	}
	return all
}

// User returns the user of a name.
func (c *Config) User(name string) (User, bool) {
	return each.Find(c.AllUsers(), func(u User) bool { return u.Name == name })
}

func (c *Config) validateUsers() error {
	names := map[string]bool{}
	for i, u := range c.AllUsers() {
		if i > 0 && (u.Name == "" || u.Password == "" || names[u.Name]) {
			return fmt.Errorf("proxy: user %q needs a password, and a name that no other user has", u.Name)
		}
		names[u.Name] = true
	}
	return nil
}

// HasOpenDefault reports whether there are named users, and a client that does not log in may do everything.
func (c *Config) HasOpenDefault() bool { return c.Password == "" && len(c.AllUsers()) > 1 }

// Authenticate returns the user of a login. Its time does not depend on where the password differs.
func (c *Config) Authenticate(name, password []byte) (User, bool) {
	u, known := c.User(string(name))
	given, wanted := sha256.Sum256(password), sha256.Sum256([]byte(u.Password))
	same := subtle.ConstantTimeCompare(given[:], wanted[:]) == 1
	return u, known && (same || u.Password == "")
}
