package proxy

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"ringside/internal/each"
	"ringside/resp"
	"ringside/sidecar/proxy/internal/settings"
)

// User is a login by name: AUTH name password.
type User = settings.User

const defaultUser = settings.DefaultUser

func (s *Server) warnOfOpenDefault() {
	s.log.Warn("redis.users is set without redis.password, so a client that does not log in may do everything: " +
		"set redis.password too")
}

// logIn makes the client a user that has given its password.
func (cl *client) logIn(u User) {
	cl.user, cl.authed, cl.readOnly, cl.parser.Unauthenticated = u.Name, true, u.ReadOnly, false
	cl.rescreen()
}

// logOut makes the client the default user, as which a connection begins.
func (cl *client) logOut() {
	open := cl.worker.server.live().Password == ""
	cl.user, cl.authed, cl.readOnly, cl.parser.Unauthenticated = defaultUser, open, false, !open
	cl.rescreen()
}

var errUserRemoved = errors.New("its user was removed")

// reviewLogin applies changed users to a client, as Redis does: it stays logged in when the password changes, and is
// disconnected when its user is removed.
func (cl *client) reviewLogin(c *Config) {
	switch u, known := c.User(cl.user); {
	case !known:
		cl.noReply = true
		cl.conn.Close(errUserRemoved)
	case !cl.authed:
		cl.logOut()
	default:
		if u.ReadOnly && !cl.readOnly && cl.inMulti() {
			cl.session.tx.abort() // it may have queued writes
		}
		cl.logIn(u)
	}
}

// readOnlyWithoutFlag are the commands that change nothing, though Redis neither flags them as reads nor has them in a
// category that onlyReads knows.
var readOnlyWithoutFlag = []string{
	"info", "lastsave", "role", "time", "acl|cat", "acl|genpass", "acl|whoami", "script|exists", "function|list",
	"cluster|info", // clients ask it to tell a cluster from one server
}

// onlyReads reports whether a read-only user may run a command. What is not known to leave the data, other clients and
// the sidecar as they are is refused. The server itself keeps EVAL_RO and FCALL_RO from writing.
func onlyReads(c *command) bool {
	const ownState = resp.CategoryConnection | resp.CategoryTransaction | resp.CategoryPubsub
	switch info := c.info; {
	case info.Flags&(resp.FlagWrite|resp.FlagAdmin) != 0, c.publishes(), c.mark != nil:
		return false
	case info.Flags.Has(resp.FlagReadonly):
		return true
	case info.Flags.Has(resp.FlagMayReplicate):
		return false
	default:
		return info.Categories&ownState != 0 && !info.Flags.Has(resp.FlagModule) ||
			slices.Contains(readOnlyWithoutFlag, info.Name) || strings.HasSuffix(info.Name, "|help")
	}
}

// noPermission returns Redis's refusal of a command that the client's user may not run.
func (cl *client) noPermission(name string) resp.Refusal {
	return resp.Refusal(fmt.Sprintf("NOPERM User %s has no permissions to run the '%s' command", cl.user, name))
}

func aclWhoAmI(cl *client, _ resp.Command, dst []byte) []byte { return resp.AppendBulk(dst, cl.user) }

func aclUsers(cl *client, _ resp.Command, dst []byte) []byte {
	names := each.Map(cl.worker.server.live().AllUsers(), func(u User) string { return u.Name })
	slices.Sort(names)
	return appendBulks(resp.AppendArray(dst, len(names)), names)
}
