package directory

// This file searches an LDAP server. An entry is named by a DN, such as uid=ann,cn=users,dc=corp,
// whose parts are called RDNs. The root DSE is the entry with the empty DN, and describes the server.

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/go-ldap/ldap/v3"
)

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
