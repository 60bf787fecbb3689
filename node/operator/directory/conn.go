package directory

// This file connects to an LDAP server, and sends it searches and "binds". A bind checks a password,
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
	"slices"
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
	port := "389"
	if u.Scheme == "ldaps" {
		port = "636"
	}

	deadline := time.Now().Add(connectTimeout)
	dialing, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	raw, err := dial(dialing, "tcp", net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), port)))
	if err != nil {
		return err
	}

	// The LDAP client's requests take no context, so closing the socket is what interrupts them.
	stopWatching := context.AfterFunc(ctx, func() { raw.Close() })
	defer stopWatching()
	raw.SetDeadline(deadline)

	c := &conn{settings: s, socket: &socket{Conn: raw}}
	if u.Scheme == "ldaps" {
		err = c.handshakeTLS(ctx, config)
	} else {
		err = c.startTLS(config)
	}
	if err == nil { // nothing else may be sent until the connection is encrypted
		err = use(c)
	}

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

// search returns at most limit entries; more are an error. Referrals are never followed,
// because they would take a password to a server that the provider does not list.
func (c *conn) search(base string, scope int, filter string, limit int, attributes ...string) ([]*ldap.Entry, error) {
	c.socket.SetDeadline(time.Now().Add(requestTimeout))
	result, err := c.client.Search(&ldap.SearchRequest{
		BaseDN:           base,
		Scope:            scope,
		Filter:           filter,
		Attributes:       attributes,
		SizeLimit:        limit,
		EnforceSizeLimit: true,
	})
	if result == nil {
		result = new(ldap.SearchResult)
	}
	return result.Entries, wrapStepError(fmt.Sprintf("search %q", base), err)
}

// searchTwo returns at most two matching entries, which is enough to detect an ambiguous name.
// It skips FreeIPA's copies.
func (c *conn) searchTwo(base *ldap.DN, scope int, filter string, attributes ...string) ([]*ldap.Entry, error) {
	// A search that exceeds its limit returns entries as well as an error, so count those first.
	const limit = 3 // two entries, and one that may be a copy
	entries, err := c.search(base.String(), scope, filter, limit, attributes...)
	entries = slices.DeleteFunc(entries, func(e *ldap.Entry) bool { return isCompatCopy(base, e) })
	if len(entries) >= 2 {
		return entries[:2], nil // the name is ambiguous, even if the search then exceeded its limit
	}
	return entries, err
}

// isCompatCopy reports whether an entry is in cn=users or cn=groups of a cn=compat tree directly
// below base. FreeIPA copies its users and groups there, without the attributes that disable an account.
func isCompatCopy(base *ldap.DN, e *ldap.Entry) bool {
	// Such a DN has the form NAME,cn=users,cn=compat,BASE.
	dn, err := ldap.ParseDN(e.DN)
	if err != nil || len(dn.RDNs) != len(base.RDNs)+3 {
		return false
	}
	container := strings.ToLower(dn.RDNs[1].String() + "," + dn.RDNs[2].String())
	return container == "cn=users,cn=compat" || container == "cn=groups,cn=compat"
}

// rootValues reads an attribute of the root DSE.
func (c *conn) rootValues(attribute string) ([]string, error) {
	entries, err := c.search("", ldap.ScopeBaseObject, "(objectClass=*)", 1, attribute)
	if err != nil || len(entries) == 0 {
		return nil, err
	}
	return entries[0].GetEqualFoldAttributeValues(attribute), nil
}

// isOwnDomain reports whether the DOMAIN of DOMAIN\NAME is absent or the provider's.
func (c *conn) isOwnDomain(domain string) (bool, error) {
	if domain == "" || strings.EqualFold(domain, c.domain) {
		return true, nil
	}

	if c.netBIOS == "" {
		name, err := c.readNetBIOSName()
		if err != nil {
			return false, err
		}
		c.netBIOS = name
	}
	return strings.EqualFold(domain, c.netBIOS), nil
}

// readNetBIOSName returns the domain's short name, such as CORP for corp.example.com. Active
// Directory lists it in the Partitions container of its configuration.
func (c *conn) readNetBIOSName() (string, error) {
	contexts, err := c.rootValues("configurationNamingContext")
	if err != nil {
		return "", err
	}
	if len(contexts) == 0 {
		return "", errors.New("the server is not a domain controller")
	}

	const limit = 1
	filter := "(&(nETBIOSName=*)" + equalityFilter("dnsRoot", c.domain) + ")"
	entries, err := c.search("CN=Partitions,"+contexts[0], ldap.ScopeSingleLevel, filter, limit, "nETBIOSName")
	if err != nil {
		return "", err
	}
	if len(entries) == 0 {
		return "", fmt.Errorf("cannot find the NetBIOS name of %s", c.domain)
	}
	return entries[0].GetEqualFoldAttributeValue("nETBIOSName"), nil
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
