package directory

// This file connects to an LDAP server, and sends it "binds". A bind checks a password,
// and makes the connection act as that user. The optional bind account is a user just for searching.
//
// A provider can list several servers. After a plain error, the caller may try the next one. An error
// with a fleet error kind, such as a rejected password, is "final" and ends the login; see isFinal.

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"time"
	"unicode"

	"github.com/go-ldap/ldap/v3"

	"fleet/node/fleet"
	"fleet/node/lib/errno"
	"fleet/node/lib/lazyregexp"
	"fleet/node/system/outbound"
)

const (
	connectTimeout = 4 * time.Second  // including TLS
	requestTimeout = 10 * time.Second // for each bind and search

	maxReceived = 4 << 20 // bytes on one connection
)

var (
	errTimeout  = errors.New("the server did not answer in time")
	errTooLarge = fmt.Errorf("the server sent more than %d MiB", maxReceived>>20)
)

// dial is replaced in tests.
var dial = outbound.Route{}.Dial

// conn is an encrypted connection to one server.
type conn struct {
	*settings
	socket  *socket
	client  *ldap.Conn
	netBIOS string // the domain's short name, once it has been read

	found bool // a search found an entry for the user name
	sent  bool // the user's password may have reached the server
}

// socket limits what a server sends, and remembers which limit ended the connection, because
// the LDAP client does not wrap errors.
type socket struct {
	net.Conn
	received int
	exceeded atomic.Pointer[error]
}

func (s *socket) Read(p []byte) (int, error) {
	n, err := s.Conn.Read(p)
	s.received += n
	if s.received > maxReceived {
		s.exceeded.Store(&errTooLarge)
		return 0, errTooLarge
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		s.exceeded.Store(&errTimeout)
	}
	return n, err
}

// connect calls use with a connection to a server, and closes it afterwards.
func (s *settings) connect(ctx context.Context, server string, use func(*conn) error) error {
	u, err := url.Parse(server)
	if err != nil {
		return err
	}
	config, err := outbound.Route{CA: s.ca}.TLSConfig(u.Hostname())
	if err != nil {
		return err
	}

	deadline := time.Now().Add(connectTimeout)
	dialing, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	raw, err := dial(dialing, "tcp", dialAddress(u))
	if err != nil {
		return err
	}

	// The LDAP client's requests take no context, so closing the socket is what interrupts them.
	stopWatching := context.AfterFunc(ctx, func() { raw.Close() })
	defer stopWatching()
	raw.SetDeadline(deadline)

	c := &conn{settings: s, socket: &socket{Conn: raw}}
	err = c.encryptAndUse(ctx, u.Scheme, config, use)

	// Close the connection whether or not that failed.
	exceeded := c.socket.exceeded.Load()
	raw.Close() // close the socket first, so that shutdown does not block on the server
	if c.client != nil {
		_ = c.client.Close()
	}

	// If a limit or ctx ended the connection, report that instead of the resulting read error.
	switch {
	case err == nil:
		return nil
	case isFinal(err):
		return err
	case exceeded != nil:
		return *exceeded
	}
	return cmp.Or(context.Cause(ctx), err)
}

// dialAddress returns the "host:port" of a server, with its scheme's standard port by default.
func dialAddress(server *url.URL) string {
	defaultPort := "389"
	if server.Scheme == "ldaps" {
		defaultPort = "636"
	}
	return net.JoinHostPort(server.Hostname(), cmp.Or(server.Port(), defaultPort))
}

// encryptAndUse calls use only once TLS is set up, so that no password is sent in the clear.
func (c *conn) encryptAndUse(ctx context.Context, scheme string, config *tls.Config, use func(*conn) error) error {
	var err error
	if scheme == "ldaps" {
		err = c.handshakeTLS(ctx, config)
	} else {
		err = c.startTLS(config)
	}
	if err != nil {
		return err
	}
	return use(c)
}

// Values of the argument isTLS of ldap.NewConn.
const (
	plainConnection = false
	tlsConnection   = true
)

// startTLS creates the client for an ldap:// server, and asks the server to switch to TLS.
func (c *conn) startTLS(config *tls.Config) error {
	c.client = ldap.NewConn(c.socket, plainConnection)
	c.client.Start()
	err := c.client.StartTLS(config)
	if err != nil && strings.Contains(err.Error(), "unable to read LDAP response") { // the client does not wrap errors
		return fmt.Errorf("StartTLS: %w; if the port expects TLS at once, try ldaps://HOST:PORT", err)
	}
	return wrapStepError("StartTLS", err)
}

// handshakeTLS creates the client for an ldaps:// server, which expects TLS from the first byte.
func (c *conn) handshakeTLS(ctx context.Context, config *tls.Config) error {
	secure := tls.Client(c.socket, config)
	switch err := secure.HandshakeContext(ctx); {
	case errors.Is(err, io.EOF), errno.Is(err, syscall.ECONNRESET), errors.As(err, new(tls.RecordHeaderError)):
		return fmt.Errorf("TLS: %w; if the port expects StartTLS, try ldap://HOST:PORT", err)
	case err != nil:
		return wrapStepError("TLS", err)
	}
	c.client = ldap.NewConn(secure, tlsConnection)
	c.client.Start()
	return nil
}

// Active Directory gives the reason for a failed bind as a Windows error code.
var (
	bindCode    = lazyregexp.New(`, data ([0-9a-f]+),`)
	bindReasons = map[string]string{
		"525": "the account does not exist",
		"530": "the account cannot log in at this time of day",
		"531": "the account is restricted to certain workstations",
		"532": passwordExpired,
		"533": accountDisabled,
		"701": accountExpired,
		"773": passwordReset,
		"775": accountLocked,
	}
	policyReasons = map[int8]string{
		ldap.BeheraPasswordExpired:  passwordExpired,
		ldap.BeheraAccountLocked:    accountLocked,
		ldap.BeheraChangeAfterReset: passwordReset,
	}
)

// bind performs an LDAP bind, and returns the reason if the server rejects the password.
// Errors are final (no other server is tried) unless the server was busy or did not respond,
// because each rejection counts toward a lockout.
func (c *conn) bind(who, password string) (reason string, _ error) {
	c.socket.SetDeadline(time.Now().Add(requestTimeout))
	controls := []ldap.Control{ldap.NewControlBeheraPasswordPolicy()}
	result, err := c.client.SimpleBind(ldap.NewSimpleBindRequest(who, password, controls))
	if result == nil {
		// The LDAP client has no code for this error.
		if strings.Contains(err.Error(), "decode") {
			// Do not retry: the LDAP client discarded the result, which may have been a rejection.
			return "", fleet.Errorf(fleet.Unavailable, "the directory answered a bind with a malformed control")
		}
		return "", wrapStepError("bind", err)
	}

	// Check the controls whether or not the bind failed. It may succeed even though the user is only
	// allowed to change the password.
	if reason := policyRejection(result.Controls); reason != "" {
		return reason, nil
	}
	if err != nil {
		return classifyBindError(err)
	}
	return "", nil
}

// policyRejection returns why the server's password policy forbids a login, or "". The server reports
// that in "controls", which are extensions of its response to a bind.
func policyRejection(controls []ldap.Control) string {
	for _, control := range controls {
		switch control := control.(type) {
		case *ldap.ControlBeheraPasswordPolicy:
			if control.Error >= 0 { // negative if there is no error
				return cmp.Or(policyReasons[control.Error], "the password policy rejects the login")
			}
		case *ldap.ControlVChuPasswordMustChange:
			return passwordReset
		}
	}
	return ""
}

// classifyBindError turns a failed bind into the reason for a rejection, or else an error.
func classifyBindError(err error) (reason string, _ error) {
	var answer *ldap.Error
	if !errors.As(err, &answer) {
		return "", err
	}
	code := ldap.LDAPResultCodeMap[answer.ResultCode] // not the server's text, which could repeat the password
	switch answer.ResultCode {
	case ldap.LDAPResultBusy, ldap.LDAPResultUnavailable:
		return "", fmt.Errorf("bind: %s", code)
	case ldap.LDAPResultInvalidCredentials:
		if m := bindCode.FindStringSubmatch(answer.Error()); m != nil {
			reason = bindReasons[m[1]]
		}
		return cmp.Or(reason, wrongPassword), nil
	case ldap.LDAPResultConstraintViolation, ldap.LDAPResultUnwillingToPerform, ldap.LDAPResultInappropriateAuthentication,
		ldap.LDAPResultInsufficientAccessRights, ldap.LDAPResultNoSuchObject, ldap.LDAPResultInvalidDNSyntax:
		return "the directory rejects the account: " + code, nil
	}
	return "", fleet.Errorf(fleet.Unavailable, "the directory cannot check passwords: result %d (%s)", answer.ResultCode, code)
}

// bindReader binds with the bind account, if there is one.
func (c *conn) bindReader() error {
	if c.bindName == "" {
		return nil
	}
	if c.bindPassword == "" {
		return fleet.Errorf(fleet.Unavailable, "the password of the bind account %s is empty", c.bindName)
	}

	reason, err := c.bind(c.bindName, c.bindPassword)
	if reason != "" {
		return fleet.Errorf(fleet.Unavailable, "the directory rejects the bind account %s: %s", c.bindName, reason)
	}
	return err
}

// bindUser checks a user's password. locked is the account's timedLock, if that is known.
func (c *conn) bindUser(who, password, locked string) error {
	c.sent = true
	reason, err := c.bind(who, password)
	if reason == wrongPassword {
		reason = cmp.Or(locked, reason) // OpenLDAP reports a lockout like a wrong password
	}
	if reason != "" {
		return errLoginRejected("%s", reason)
	}
	return err
}

func wrapStepError(step string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s: %w", step, err)
}

// describe returns an error that can contain a server's text as one short, printable line.
func describe(err error) string {
	printable := strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return ' '
	}, err.Error())
	return strings.TrimRight(fmt.Sprintf("%.400s", printable), ": ")
}
