package login

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"sync"

	"github.com/xdg-go/scram"
	"github.com/xdg-go/stringprep"
)

// PostgreSQL's defaults.
const (
	iterations = 4096
	saltLength = 16
)

// saltKey makes the salts. It lasts as long as the process, so that a reload changes no salt, known user or not.
var saltKey = sync.OnceValue(rand.Text)

// verifiers hold what SCRAM needs of each password. All are derived beforehand: a derivation at a user's first login
// would tell, by its time, that the user exists.
type verifiers struct {
	known   map[string]scram.StoredCredentials
	unknown scram.StoredCredentials // of a random password
}

func newVerifiers(passwords map[string]string) *verifiers {
	v := &verifiers{known: make(map[string]scram.StoredCredentials, len(passwords)), unknown: derive("", rand.Text())}
	for user, password := range passwords {
		v.known[user] = derive(user, password)
	}
	return v
}

// derive normalizes the password with SASLprep. As in PostgreSQL, one that SASLprep refuses or empties stays as it is.
func derive(user, password string) scram.StoredCredentials {
	if prepared, err := stringprep.SASLprep.Prepare(password); err == nil && prepared != "" {
		password = prepared
	}
	// The first call cannot fail, and the second only for a salt or a hash too weak for FIPS 140, which these are not.
	client, _ := scram.SHA256.NewClientUnprepped("", password, "")
	c, _ := client.GetStoredCredentialsWithError(scram.KeyFactors{Salt: salt(user), Iters: iterations})
	return c
}

func salt(user string) string {
	mac := hmac.New(sha256.New, []byte(saltKey()))
	mac.Write([]byte(user))
	return string(mac.Sum(nil)[:saltLength])
}

// of returns a user's verifier, and for an unknown user one that looks the same and fits no password.
func (v *verifiers) of(user string) scram.StoredCredentials {
	c, ok := v.known[user]
	if !ok {
		c = v.unknown
	}
	c.Salt = salt(user)
	return c
}
