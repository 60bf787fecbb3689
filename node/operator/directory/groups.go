package directory

import (
	"cmp"
	"encoding/binary"
	"strconv"
	"strings"

	"github.com/go-ldap/ldap/v3"

	"fleet/node/fleet"
)

const (
	maxGroups = 1000 // per person, including nested groups
	batchSize = 50   // groups whose parents one search finds
)

// groupsOf returns all groups of an account by groupKey. It fails rather than return a partial result.
//
// It walks nested groups one level at a time, even in Active Directory. The in-chain matching
// rule would pass through distribution groups, through which Windows grants no access.
func (c *conn) groupsOf(a *account) (map[string]*ldap.Entry, error) {
	terms, err := c.directGroupTerms(a)
	if err != nil {
		return nil, err
	}

	// Each search finds the groups that match any of the terms. A new group can itself be a member
	// of others, so the terms that find those wait in pending for a later search.
	groups := map[string]*ldap.Entry{}
	var pending []string
	for terms != "" {
		filter := "(&" + c.groupClass + "(|" + terms + "))"
		entries, err := c.search(c.walkBase.String(), ldap.ScopeWholeSubtree, filter, maxGroups+1, c.groupAttributes()...)
		for _, e := range entries {
			if key := c.groupKey(e); groups[key] == nil {
				groups[key] = e
				pending = append(pending, c.memberTerms(e.DN))
			}
		}

		// Count the partial result before checking err. Too many groups also make the search fail,
		// but with a less helpful error.
		if len(groups) > maxGroups {
			return nil, fleet.Errorf(fleet.Unavailable, "%.200q is in more than %d groups", a.DN, maxGroups)
		}
		if err != nil {
			return nil, wrapStepError("list the groups", err)
		}

		n := min(len(pending), batchSize)
		terms = strings.Join(pending[:n], "")
		pending = pending[n:]
	}
	return groups, nil
}

// directGroupTerms returns the filter terms for the groups that an account is directly in, such as
// "(member=DN)(uniqueMember=DN)(memberUid=jane)".
func (s *settings) directGroupTerms(a *account) (string, error) {
	terms := s.memberTerms(a.DN)
	if s.domain == "" { // not Active Directory
		if uid := stableAttributeValue(a.Entry, "uid"); uid != "" {
			terms += equalityFilter("memberUid", uid) // a POSIX group lists names instead of DNs
		}
		return terms, nil
	}

	// In Active Directory, a user's primary group does not list them as a member, so it is found by
	// its security ID (SID). That is the user's SID, with another relative ID (RID) at the end.
	const sidHeaderSize, ridSize = 8, 4
	sid := []byte(a.value("objectSid"))
	rid, err := strconv.ParseUint(a.value("primaryGroupID"), 10, 32)
	if err != nil || len(sid) < sidHeaderSize+ridSize {
		return "", fleet.Errorf(fleet.Unavailable, "cannot read the objectSid and primaryGroupID of %.200q", a.DN)
	}
	primaryGroup := binary.LittleEndian.AppendUint32(sid[:len(sid)-ridSize], uint32(rid))
	return terms + equalityFilter("objectSid", string(primaryGroup)), nil
}

// memberTerms returns the filter terms for the groups that list a DN as a member.
func (s *settings) memberTerms(dn string) string {
	if s.domain != "" {
		return equalityFilter("member", dn)
	}
	return equalityFilter("member", dn) + equalityFilter("uniqueMember", dn)
}

func (s *settings) groupAttributes() []string {
	return append([]string{s.groupAttribute}, s.idAttributes...)
}

func (s *schema) groupKey(e *ldap.Entry) string { return cmp.Or(s.stableID(e), e.DN) }

// match returns the mapped groups that a person belongs to. Each mapping is resolved on the
// server, because only the server knows which names and DNs are equal. The local comparison
// with fold is just a prefilter that saves searches.
func (c *conn) match(groups map[string]*ldap.Entry) ([]string, error) {
	similar := map[string]bool{}
	for _, g := range groups {
		similar[fold(firstValue(g.DN))] = true
		for _, text := range g.GetEqualFoldAttributeValues(c.groupAttribute) {
			similar[fold(text)] = true
		}
	}

	matched := []string{}
	for _, m := range c.mappings {
		// A mapping has either a name, such as web, or a DN, such as cn=web,dc=example,dc=com.
		groupName := cmp.Or(m.name.text, firstValue(m.text))
		if !similar[fold(groupName)] {
			continue
		}

		entries, err := c.resolve(m)
		if err != nil {
			return nil, err
		}
		if len(entries) == 1 && groups[c.groupKey(entries[0])] != nil {
			matched = append(matched, m.text)
		}
	}
	return matched, nil
}

// resolve returns the groups that match a mapping: none, one, or two if it is ambiguous.
func (c *conn) resolve(m mapping) ([]*ldap.Entry, error) {
	if m.dn != nil {
		entries, err := c.searchTwo(m.dn, ldap.ScopeBaseObject, c.groupClass, c.groupAttributes()...)
		if ldap.IsErrorAnyOf(err, ldap.LDAPResultNoSuchObject, ldap.LDAPResultInvalidDNSyntax, ldap.LDAPResultReferral) {
			return nil, nil
		}
		return entries, err
	}

	ownDomain, err := c.isOwnDomain(m.name.domain)
	if err != nil {
		return nil, err
	}
	if !ownDomain {
		return nil, nil
	}

	filter := "(&" + c.groupClass + equalityFilter(c.groupAttribute, m.name.text) + ")"
	return c.searchTwo(c.groupBase, ldap.ScopeWholeSubtree, filter, c.groupAttributes()...)
}
