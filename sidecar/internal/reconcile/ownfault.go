package reconcile

import (
	"crypto/tls"
	"errors"
	"net"
	"slices"
	"strings"
	"syscall"

	"ringside/cache"
)

// This file tells the failures of a probe that say nothing of the server's life. It is pure.

// isOwnFault reports whether a probe failed on this sidecar's side: in its resolver, its network stack or its TLS
// settings. The sidecar cannot use the server then, so it votes to take the copies of rows off it. But the server may
// be well, so the failure never counts towards giving up its plain keys.
func isOwnFault(err error) bool {
	_, unresolved := errors.AsType[*net.DNSError](err)
	local := []error{
		syscall.ENETDOWN, syscall.ENETUNREACH, syscall.EADDRNOTAVAIL, syscall.EADDRINUSE, syscall.EAFNOSUPPORT,
		syscall.ENOBUFS, syscall.ENOMEM, syscall.EPERM, syscall.EACCES, cache.ErrUnknownServer,
	}
	return unresolved || isTLSRefusal(err) ||
		slices.ContainsFunc(local, func(cause error) bool { return errors.Is(err, cause) })
}

// isTLSRefusal reports whether one side of a TLS handshake has refused the other, as for an expired certificate.
func isTLSRefusal(err error) bool {
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "remote error" { // crypto/tls has got an alert
		return true
	}
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	return untrusted
}

// outOfDescriptors reports whether a probe failed because this process or machine could open no socket. That leads to
// no vote at all. The error of a name look-up has only the text of the cause.
func outOfDescriptors(err error) bool {
	if lookup, ok := errors.AsType[*net.DNSError](err); ok && strings.Contains(lookup.Err, syscall.EMFILE.Error()) {
		return true
	}
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}
