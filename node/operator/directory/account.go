package directory

// LDAP checks a password with a "bind", which also makes the connection act as that user. A bind
// normally needs the distinguished name (DN) of the user's entry, so a login first searches for it.
// The steps depend on whether the provider has a bind account, which is a user just for searching:
//
//   - With one: search as the bind account, bind as the user, then return to the bind account.
//   - Without one: search anonymously, bind as the user, then read the entry again as the user.
//   - Active Directory without one: it hides its entries from anonymous clients, but accepts a
//     logon name in place of a DN. So bind as the user first, and then search.

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	ber "github.com/go-asn1-ber/asn1-ber"
	"github.com/go-ldap/ldap/v3"

	"fleet/node/fleet"
)

// Reasons to reject a login.
const (
	wrongPassword   = "the user name or the password is wrong"
	accountDisabled = "the account is disabled"
	accountExpired  = "the account has expired"
	accountLocked   = "the account is locked"
	passwordExpired = "the password has expired"
	passwordReset   = "the password must be changed"
)

// Bits of userAccountControl and of its computed counterpart.
const (
	flagDisabled        = 0x2
	flagLocked          = 0x10
	flagPasswordExpired = 0x800000
)

const (
	computedControl = "msDS-User-Account-Control-Computed"
	permanentLock   = "000001010000Z"   // in pwdAccountLockedTime
	kerberosNever   = "19700101000000Z" // in krbPrincipalExpiration and krbPasswordExpiration
	windowsEpoch    = 11644473600       // seconds from 1601 to 1970
	ticksPerSecond  = 1e7               // in accountExpires
	secondsPerDay   = 86400
)

var accountAttributes = []string{
	"sAMAccountName", "userPrincipalName", "objectSid", "primaryGroupID", "userAccountControl", computedControl, "accountExpires", "pwdLastSet",
	"uid", "pwdAccountLockedTime", "pwdReset", "nsAccountLock", "shadowExpire", "krbPrincipalExpiration", "krbPasswordExpiration",
}

// account is a user's entry.
type account struct{ *ldap.Entry }

func (s *settings) isActiveDirectory() bool { return s.domain != "" }
func (s *settings) hasBindAccount() bool    { return s.bindName != "" }

// authenticate checks a password, and leaves the connection ready to search for groups.
func (c *conn) authenticate(n name, password string) (*account, error) {
	if c.isActiveDirectory() && !c.hasBindAccount() {
		return c.authenticateFirst(n, password)
	}

	a, err := c.bindAndFind(n)
	if err != nil {
		return nil, err
	}
	if err := c.bindUser(a.DN, password, a.timedLock()); err != nil {
		return nil, err
	}
	if c.hasBindAccount() {
		return a, c.bindReader()
	}

	own, err := c.find(n) // the user may see more of the entry than an anonymous client
	if err != nil {
		return nil, err
	}
	if own.DN != a.DN {
		return nil, errLoginRejected("the user name matches several entries: %.200q and %.200q", a.DN, own.DN)
	}
	return own, nil
}

// authenticateFirst binds as the user and then searches for their entry. Active Directory
// resolves a logon name in more ways than the search filter does, so the two could find
// different accounts. The entry's SID must therefore be one that the connection is
// authenticated as.
func (c *conn) authenticateFirst(n name, password string) (*account, error) {
	const unknownLock = "" // the entry has not been read yet
	if err := c.bindUser(c.logonName(n), password, unknownLock); err != nil {
		return nil, err
	}
	a, err := c.find(n)
	if err != nil {
		return nil, err
	}

	sids, err := c.rootValues("tokenGroups")
	if err != nil {
		return a, err
	}
	if !slices.Contains(sids, a.value("objectSid")) {
		return nil, errLoginRejected("cannot confirm that the password belongs to %.200q", a.DN)
	}
	return a, nil
}

// lookUp finds an account without its password, so it must also reject the accounts that a
// bind would reject.
func (c *conn) lookUp(n name) (*account, error) {
	if c.isActiveDirectory() && !c.hasBindAccount() {
		return nil, fleet.Errorf(fleet.Invalid, "without a bind account, Active Directory can be searched only with the user's password")
	}

	a, err := c.bindAndFind(n)
	switch {
	case err != nil:
		return nil, err
	case a.timedLock() != "":
		return nil, errLoginRejected("%s", a.timedLock())
	case strings.EqualFold(a.value("pwdReset"), "true"):
		return nil, errLoginRejected(passwordReset)
	case c.isActiveDirectory() && a.value("userAccountControl") == "":
		return nil, fleet.Errorf(fleet.Unavailable, "the bind account cannot read the userAccountControl of %.200q", a.DN)
	}
	return a, nil
}

func (c *conn) bindAndFind(n name) (*account, error) {
	if err := c.bindReader(); err != nil {
		return nil, err
	}
	return c.find(n)
}

// find returns the single entry that matches a user name. It fails if that account cannot log in.
func (c *conn) find(n name) (*account, error) {
	ownDomain, err := c.isOwnDomain(n.domain)
	if err != nil {
		return nil, err
	}
	if !ownDomain {
		return nil, errLoginRejected("the user name has a domain other than %s", c.domain)
	}

	attributes := slices.Concat(c.idAttributes, accountAttributes)
	if !slices.Contains(attributes, c.userAttribute) {
		attributes = append(attributes, c.userAttribute)
	}
	entries, err := c.searchTwo(c.userBase, ldap.ScopeWholeSubtree, c.filter(n), attributes...)
	switch {
	case err != nil:
		return nil, err
	case len(entries) == 0 && c.userFilter != "":
		return nil, errLoginRejected("no entry under %s has that user name and matches %s", c.userBase, c.userFilter)
	case len(entries) == 0:
		return nil, errLoginRejected("no entry under %s has that user name", c.userBase)
	case len(entries) > 1:
		return nil, errLoginRejected("the user name matches several entries: %.200q and %.200q", entries[0].DN, entries[1].DN)
	}
	a := &account{entries[0]}
	c.found = true // so the name is not a password in the wrong field, and may be logged

	// Require the typed name to match one of the entry's names. A server may ignore characters
	// that Limiter does not, so an attacker could otherwise evade the rate limit by varying the
	// spelling.
	names := []string{a.value("sAMAccountName"), a.value("userPrincipalName")}
	names = append(names, a.GetEqualFoldAttributeValues(c.userAttribute)...)
	isTyped := func(known string) bool { return known != "" && accountKey(known) == accountKey(n.text) }
	if !slices.ContainsFunc(names, isTyped) {
		return nil, errLoginRejected("the user name is not spelled like the %s of %.200q", c.userAttribute, a.DN)
	}

	if reason := a.loginDenialReason(time.Now()); reason != "" {
		return nil, errLoginRejected("%s", reason)
	}
	return a, nil
}

// attributeReader parses an account's attributes. Its results are valid only if malformed is empty.
type attributeReader struct {
	account   *account
	malformed string // describes the last attribute that did not parse
}

// number returns an integer attribute, or absent if the account does not have it.
func (r *attributeReader) number(attribute string, absent int64) int64 {
	text := r.account.value(attribute)
	if text == "" {
		return absent
	}
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		r.malformed = "the account's " + attribute + " is not a number"
	}
	return n
}

// expired reports whether a Kerberos expiration time is set and has passed.
func (r *attributeReader) expired(attribute string, now time.Time) bool {
	text := cmp.Or(r.account.value(attribute), kerberosNever)
	at, err := ber.ParseGeneralizedTime([]byte(text))
	if err != nil {
		r.malformed = "the account's " + attribute + " is not a time"
	}
	neverExpires := at.Unix() == 0 // kerberosNever
	return !neverExpires && !at.After(now)
}

// loginDenialReason returns why the account cannot log in even if a bind succeeds, or "".
// Each directory product has its own attributes for this, so it reads those of all of them.
func (a *account) loginDenialReason(now time.Time) string {
	read := attributeReader{account: a}

	// FreeIPA lets an expired password bind, and expires a password that an administrator sets.
	principalEnded := read.expired("krbPrincipalExpiration", now)
	passwordEnded := read.expired("krbPasswordExpiration", now)

	const unset = -1 // for attributes in which 0 has a meaning
	flags := read.number("userAccountControl", 0) | read.number(computedControl, 0)
	expiryTicks := read.number("accountExpires", 0)
	expiryDay := read.number("shadowExpire", unset)
	mustChangePassword := read.number("pwdLastSet", unset) == 0
	if read.malformed != "" {
		return read.malformed
	}

	// Windows counts ticks since 1601, with 0 for "never". POSIX accounts count days since 1970.
	windowsExpired := expiryTicks > 0 && expiryTicks/ticksPerSecond-windowsEpoch <= now.Unix()
	shadowExpired := expiryDay >= 0 && expiryDay <= now.Unix()/secondsPerDay
	switch {
	case flags&flagDisabled != 0,
		strings.EqualFold(a.value("nsAccountLock"), "true"),
		a.value("pwdAccountLockedTime") == permanentLock:
		return accountDisabled
	case windowsExpired, shadowExpired, principalEnded:
		return accountExpired
	case flags&flagLocked != 0:
		return accountLocked
	case flags&flagPasswordExpired != 0 && mustChangePassword:
		return passwordReset
	case flags&flagPasswordExpired != 0, passwordEnded:
		return passwordExpired
	}
	return ""
}

// timedLock describes an account's temporary lockout, or returns "". The lockout may have
// expired, because OpenLDAP clears the attribute only at the next login.
func (a *account) timedLock() string {
	if since := a.value("pwdAccountLockedTime"); since != "" {
		return fmt.Sprintf("the account was locked at %.30q and has not logged in since", since)
	}
	return ""
}

func (a *account) value(attribute string) string { return a.GetEqualFoldAttributeValue(attribute) }

// stableAttributeValue picks a stable value of a multi-valued attribute: the one in the DN, or else the lowest.
func stableAttributeValue(e *ldap.Entry, attribute string) string {
	values := e.GetEqualFoldAttributeValues(attribute)
	if first := firstValue(e.DN); slices.Contains(values, first) {
		return first
	}
	if len(values) == 0 {
		return ""
	}
	return slices.Min(values)
}

// stableID returns the ID that an entry keeps when it is renamed, and that no later entry gets.
func (s *schema) stableID(e *ldap.Entry) string {
	for _, attribute := range s.idAttributes {
		switch id := e.GetEqualFoldRawAttributeValue(attribute); {
		case attribute == "objectGUID" && len(id) == 16:
			// Print it as Windows does: the first three fields are stored in little-endian order.
			le := binary.LittleEndian
			return fmt.Sprintf("%08x-%04x-%04x-%x-%x", le.Uint32(id), le.Uint16(id[4:]), le.Uint16(id[6:]), id[8:10], id[10:])
		case attribute != "objectGUID" && len(id) > 0:
			return strings.ToLower(string(id))
		}
	}
	return ""
}

// person returns an account's identity and groups.
func (c *conn) person(a *account) (*fleet.Person, error) {
	p := &fleet.Person{
		Subject: c.stableID(a.Entry),
		User:    cmp.Or(stableAttributeValue(a.Entry, c.userAttribute), a.value("sAMAccountName")),
	}
	switch {
	case p.Subject == "":
		return nil, fleet.Errorf(fleet.Unavailable, "%.200q has no stable ID", a.DN).
			WithHint("permit reading its %s", strings.Join(c.idAttributes, " or "))
	case p.User == "":
		return nil, fleet.Errorf(fleet.Unavailable, "cannot read the %s of %.200q", c.userAttribute, a.DN)
	}

	groups, err := c.groupsOf(a)
	if err != nil {
		return nil, err
	}
	p.Groups = []string{}
	for _, g := range groups {
		if isCompatCopy(c.walkBase, g) { // it still counts for a mapping that names its DN
			continue
		}
		name := stableAttributeValue(g, c.groupAttribute)
		if name == "" || c.showDNs {
			name = g.DN
		}
		p.Groups = append(p.Groups, name)
	}
	slices.Sort(p.Groups)

	p.Matched, err = c.match(groups)
	if err != nil {
		return nil, err
	}
	return p, nil
}
