package childproc

import (
	"os"

	"golang.org/x/sys/unix"
)

// create moves the calling thread into a new namespace, and opens that.
func (n *Namespace) create() (err error) {
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		return os.NewSyscallError("unshare", err)
	}
	if err := n.mountResolvConf(); err != nil { // a container may allow namespaces and forbid mounts
		return err
	}
	n.file, err = os.Open("/proc/thread-self/ns/net")
	return err
}

// enter moves the calling thread into the namespace. The caller has locked the thread, and must never unlock it.
func (n *Namespace) enter() error {
	if err := unix.Setns(int(n.file.Fd()), unix.CLONE_NEWNET); err != nil {
		return os.NewSyscallError("setns", err)
	}
	return n.mountResolvConf()
}

// mountResolvConf replaces /etc/resolv.conf for the calling thread and its children only.
func (n *Namespace) mountResolvConf() error {
	if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
		return os.NewSyscallError("unshare", err)
	}
	// A shared mount would pass the next one on to the machine.
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		return os.NewSyscallError("mount", err)
	}
	return os.NewSyscallError("mount", unix.Mount(n.resolvConf, "/etc/resolv.conf", "", unix.MS_BIND, ""))
}
