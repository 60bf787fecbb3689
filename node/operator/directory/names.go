package directory

// Active Directory has two names for a user: a short one such as jane in the attribute
// sAMAccountName, and a user principal name (UPN) such as jane@example.com. People type either,
// or EXAMPLE\jane. Other directories have one name, by default in the attribute uid.

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/go-ldap/ldap/v3"
)

const maxName = 256 // bytes that a user can type

// name is a user's or a group's name. Only in Active Directory can it have a DOMAIN\ before it.
type name struct{ domain, text string }

func splitName(text string, isActiveDirectory bool) name {
	text = strings.TrimSpace(text)
	if domain, rest, ok := strings.Cut(text, `\`); ok && isActiveDirectory && domain != "" {
		return name{domain, rest}
	}
	return name{text: text}
}

// parseName reads what a user typed.
func parseName(user string, isActiveDirectory bool) (name, error) {
	n := splitName(user, isActiveDirectory)
	all := n.domain + n.text
	domains := strings.Count(all, "@")
	if n.domain != "" {
		domains++
	}

	switch {
	case len(user) > maxName:
		return n, errLoginRejected("the user name is longer than %d bytes", maxName)
	case n.text == "":
		return n, errLoginRejected("the user name is empty")
	case !utf8.ValidString(user) || strings.ContainsFunc(all, unicode.IsControl):
		return n, errLoginRejected("the user name contains a control character or is not UTF-8")
	case isActiveDirectory && (strings.ContainsAny(all, `\/=`) || domains > 1):
		// Reject DNs and canonical names. Active Directory would accept them in a bind, but Limiter
		// would count them as a different account.
		return n, errLoginRejected(`expected a user name in the form USER, USER@DOMAIN or DOMAIN\USER`)
	}
	return n, nil
}

// filter returns the search filter for the entries that have a user's name. It does not check
// n.domain. For jane@example.com under dc=example,dc=com, it can be:
//
//	(&(objectClass=*)(|(uid=jane@example.com)(uid=jane)))
func (s *settings) filter(n name) string {
	terms := equalityFilter(s.userAttribute, n.text)
	user, suffix, hasSuffix := strings.Cut(n.text, "@")
	switch {
	case !s.isActiveDirectory():
		if hasSuffix && user != "" && strings.EqualFold(suffix, dnsName(s.userBase)) {
			terms += equalityFilter(s.userAttribute, user)
		}
	case n.domain != "": // EXAMPLE\jane can only be a short name
		terms = equalityFilter("sAMAccountName", n.text)
	case hasSuffix: // jane@example.com
		terms += equalityFilter("userPrincipalName", n.text)
		if user != "" && strings.EqualFold(suffix, s.domain) { // every account has this implicit UPN
			terms += equalityFilter("sAMAccountName", user)
		}
	case !strings.EqualFold(s.userAttribute, "sAMAccountName"): // jane also works if another attribute is configured
		terms += equalityFilter("sAMAccountName", n.text)
	}
	return "(&" + s.userClass + s.userFilter + "(|" + terms + "))"
}

// logonName is the name with which Active Directory binds a user.
func (s *settings) logonName(n name) string {
	switch {
	case strings.Contains(n.text, "@"):
		return n.text
	case n.domain == "" || strings.EqualFold(n.domain, s.domain):
		return n.text + "@" + s.domain
	}
	return n.domain + `\` + n.text
}

func equalityFilter(attribute, value string) string {
	return "(" + attribute + "=" + ldap.EscapeFilter(value) + ")"
}

// dnsName returns example.com for ou=people,dc=example,dc=com.
func dnsName(dn *ldap.DN) string {
	var labels []string
	for _, rdn := range dn.RDNs {
		for _, a := range rdn.Attributes {
			if strings.EqualFold(a.Type, "dc") {
				labels = append(labels, a.Value)
			}
		}
	}
	return strings.Join(labels, ".")
}

// firstValue returns web for cn=web,dc=example,dc=com.
func firstValue(text string) string {
	dn, err := ldap.ParseDN(text)
	if err != nil || len(dn.RDNs) == 0 || len(dn.RDNs[0].Attributes) == 0 {
		return ""
	}
	return dn.RDNs[0].Attributes[0].Value
}
