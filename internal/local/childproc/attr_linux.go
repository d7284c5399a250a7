package childproc

import "syscall"

// attributes gives the child a session, and with it a process group. Linux may share the processors among sessions
// first (autogroup), and each PostgreSQL backend starts one: all other children together would get one backend's share.
func attributes(c *syscall.Credential, death syscall.Signal) *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setsid: true, Pdeathsig: death, Credential: c}
}
