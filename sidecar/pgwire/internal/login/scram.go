package login

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/xdg-go/scram"
)

const (
	mechanismPlain = "SCRAM-SHA-256"
	mechanismPlus  = "SCRAM-SHA-256-PLUS"
)

// endPointBinding returns the channel binding tls-server-end-point, the only one that PostgreSQL's clients know. It is
// not defined for a certificate whose signature has no hash function, such as Ed25519; then none is offered.
func endPointBinding(certificate *tls.Certificate) scram.ChannelBinding {
	state := tls.ConnectionState{PeerCertificates: []*x509.Certificate{certificate.Leaf}}
	binding, _ := scram.NewTLSServerEndpointBinding(&state) // after an error it is the zero value: not supported
	return binding
}

// authenticate sends pending, runs the exchange, and ends it with AuthenticationOk.
func (a *Acceptor) authenticate(r *Request, pending []byte) error {
	mechanisms, binding := []string{mechanismPlain}, scram.ChannelBinding{}
	if r.TLS && a.binding.IsSupported() {
		mechanisms, binding = []string{mechanismPlus, mechanismPlain}, a.binding
	}
	// The user is that of the StartupMessage. Clients leave the one in the exchange empty.
	server, err := scram.SHA256.NewServer(func(string) (scram.StoredCredentials, error) {
		return a.verifiers.of(r.User), nil
	})
	if err != nil {
		return err
	}
	exchange := server.NewConversationWithChannelBinding(binding)

	body, err := ask(r.Conn, append(pending, encode(&pgproto3.AuthenticationSASL{AuthMechanisms: mechanisms})...))
	if err != nil {
		return err
	}
	clientFirst, refusal := parseInitialResponse(body, mechanisms)
	if refusal != nil {
		return refusal
	}
	serverFirst, err := exchange.Step(clientFirst)
	switch {
	case serverFirst == scram.ErrServerDoesSupportChannelBinding:
		return errBinding
	case err != nil || exchange.AuthzID() != "":
		return errMalformed
	}

	clientFinal, err := ask(r.Conn, encode(&pgproto3.AuthenticationSASLContinue{Data: []byte(serverFirst)}))
	if err != nil {
		return err
	}
	serverFinal, _ := exchange.Step(string(clientFinal)) // Valid says whether it failed, and the answer says why
	switch {
	case serverFinal == scram.ErrChannelBindingsDontMatch:
		return errBinding
	case serverFinal == scram.ErrInvalidProof:
		return &Error{Code: CodeInvalidPassword, Message: fmt.Sprintf("password authentication failed for user %q", r.User)}
	case !exchange.Valid():
		return errMalformed
	}
	final := &pgproto3.AuthenticationSASLFinal{Data: []byte(serverFinal)}
	_, err = r.Conn.Write(encode(final, &pgproto3.AuthenticationOk{}))
	return err
}

var (
	errMalformed = violation("malformed SCRAM message")
	errBinding   = &Error{
		Code: codeInvalidAuthorization, Message: "SCRAM channel binding check failed",
		Hint: "Something between the client and the sidecar ends TLS, or alters messages.",
	}
)

// ask sends an authentication request and returns the body of the client's response.
func ask(conn net.Conn, request []byte) ([]byte, error) {
	if _, err := conn.Write(request); err != nil {
		return nil, err
	}
	var header [5]byte
	if _, err := io.ReadFull(conn, header[:]); err != nil {
		return nil, err
	}
	length := binary.BigEndian.Uint32(header[1:])
	switch {
	case header[0] == 'X': // Terminate: the client has no password to give
		return nil, io.EOF
	case header[0] != 'p':
		return nil, violation("expected SASL response, got message type %d", header[0])
	case length < 4 || length > maxMessage:
		return nil, violation("the SASL response has %d bytes; allowed are 4 to %d", length, maxMessage)
	}
	body := make([]byte, length-4)
	_, err := io.ReadFull(conn, body)
	return body, err
}

// parseInitialResponse returns the client's first message from the body of a SASLInitialResponse.
func parseInitialResponse(body []byte, offered []string) (string, *Error) {
	mechanism, rest, _ := strings.Cut(string(body), "\x00")
	if !slices.Contains(offered, mechanism) {
		e := violation("client selected an invalid SASL authentication mechanism")
		e.Hint = "The server offers " + strings.Join(offered, " and ") + "."
		return "", e
	}
	if len(rest) < 4 || binary.BigEndian.Uint32([]byte(rest[:4])) != uint32(len(rest)-4) {
		return "", errMalformed
	}
	first := rest[4:]
	if binds := strings.HasPrefix(first, "p="); binds != (mechanism == mechanismPlus) {
		return "", errMalformed
	}
	return first, nil
}
