package directory

import (
	"cmp"
	"strings"

	"github.com/go-ldap/ldap/v3"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/window"
)

// schema holds the search settings that differ between Active Directory and other directories.
type schema struct {
	userAttribute, userClass   string
	groupAttribute, groupClass string

	// The first of these attributes that an entry has is its ID. The server-managed one comes
	// first, because users may be able to write the others.
	idAttributes []string
}

var (
	standard = schema{
		idAttributes:   []string{"entryUUID", "nsUniqueId", "ipaUniqueID", "objectGUID"},
		userAttribute:  "uid",
		userClass:      "(objectClass=*)",
		groupAttribute: "cn",
		groupClass:     "(|(objectClass=groupOfNames)(objectClass=groupOfUniqueNames)(objectClass=groupOfMembers)(objectClass=posixGroup)(objectClass=group))",
	}
	activeDirectory = schema{
		idAttributes:   []string{"objectGUID"},
		userAttribute:  "sAMAccountName",
		userClass:      "(sAMAccountType=805306368)", // no computers or trusts
		groupAttribute: "sAMAccountName",
		groupClass:     "(&(objectClass=group)(groupType:1.2.840.113556.1.4.803:=2147483648))", // security groups
	}
)

// placeholder matches the ways in which other products put the user's name in a filter.
var placeholder = lazyregexp.New(`%s|%u|\{\{|\{0\}|\{username\}`)

// settings is a validated provider with its defaults.
type settings struct {
	schema
	showDNs                bool
	servers                []string
	ca                     string
	domain                 string // empty unless it is Active Directory
	bindName, bindPassword string
	userFilter             string
	userBase, groupBase    *ldap.DN
	walkBase               *ldap.DN // search base for memberships: the whole domain, or else groupBase
	mappings               []mapping
}

// mapping is a mapped group, which has either a DN or a name.
type mapping struct {
	text string // as written in the provider
	dn   *ldap.DN
	name name
}

// Validate checks the DNs and the filter of a provider. It connects to nothing.
// An error about one field is a *window.FieldError.
func Validate(p *fleet.IdentityProvider) error {
	_, err := Directory{Provider: p}.settings()
	return err
}

func (d Directory) settings() (*settings, error) {
	if d.Provider == nil || d.Provider.LDAP == nil {
		return nil, fleet.Errorf(fleet.Invalid, "the provider is not an LDAP directory")
	}

	p := d.Provider.LDAP
	s := &settings{
		schema:       standard,
		servers:      p.Servers,
		ca:           d.Provider.CA,
		domain:       p.Domain,
		showDNs:      d.ShowDNs,
		bindPassword: strings.TrimRight(d.BindPassword, "\r\n"), // a secret from a file ends with a newline
	}

	if s.domain != "" {
		s.schema = activeDirectory
	}
	s.userAttribute = cmp.Or(p.UserAttribute, s.userAttribute)

	var err error
	s.userFilter, err = parseUserFilter(p.UserFilter)
	if err != nil {
		return nil, err
	}
	if err := s.setBases(p.BaseDN, p.GroupBaseDN); err != nil {
		return nil, err
	}
	s.bindName, err = parseBindName(p.BindDN, s.domain)
	if err != nil {
		return nil, err
	}

	for _, g := range d.Provider.Groups {
		m := mapping{text: g.Group}
		if strings.Contains(g.Group, "=") {
			m.dn, err = parseDN("Groups", g.Group)
			if err != nil {
				return nil, err
			}
		} else {
			m.name = splitName(g.Group, s.domain != "")
		}
		s.mappings = append(s.mappings, m)
	}
	return s, nil
}

// setBases sets the search bases. In Active Directory, they default to the root of the domain.
func (s *settings) setBases(baseDN, groupBaseDN string) (err error) {
	root := ""
	if s.domain != "" {
		root = "dc=" + strings.ReplaceAll(s.domain, ".", ",dc=")
	}

	s.userBase, err = parseDN("BaseDN", cmp.Or(baseDN, root))
	if err != nil {
		return err
	}
	s.groupBase, err = parseDN("GroupBaseDN", cmp.Or(groupBaseDN, baseDN, root))
	if err != nil {
		return err
	}
	s.walkBase, err = parseDN("Domain", cmp.Or(root, groupBaseDN, baseDN))
	return err
}

// parseDN parses the value of a provider's field, which must not be empty.
func parseDN(field, text string) (*ldap.DN, error) {
	dn, err := ldap.ParseDN(text)
	if err != nil || len(dn.RDNs) == 0 {
		return nil, errInvalidField(field, `%.200q is not a DN: expected a form such as cn=Doe\, Jane,dc=example,dc=com`, text)
	}
	return dn, nil
}

// parseBindName returns the name to bind with. It must be empty or a DN, except that Active
// Directory also accepts logon names.
func parseBindName(text, domain string) (string, error) {
	isDN := strings.Contains(text, "=")
	hasDomain := strings.ContainsAny(text, `@\`)
	switch {
	case text == "":
		return "", nil
	case domain == "" && !isDN && hasDomain:
		return "", errInvalidField("BindDN", "%.200q is not a DN: that form requires the Domain (--domain) of an Active Directory", text)
	case domain == "" || isDN:
		_, err := parseDN("BindDN", text)
		return text, err
	case !hasDomain:
		return text + "@" + domain, nil
	}
	return text, nil
}

// parseUserFilter validates an optional filter, and returns it in parentheses.
func parseUserFilter(text string) (string, error) {
	filter := strings.TrimSpace(text)
	if filter == "" {
		return "", nil
	}
	if filter[0] != '(' {
		filter = "(" + filter + ")"
	}

	if placeholder.MatchString(filter) {
		return "", errInvalidField("UserFilter", "remove the placeholder: the user's name is compared with the user attribute")
	}
	if !isFilter(filter) {
		return "", errInvalidField("UserFilter", "%.200q is not an LDAP filter: expected a form such as (&(objectClass=person)(ou=ops))", text)
	}
	return filter, nil
}

// isFilter reports whether text is exactly one filter. The compiler alone accepts some
// unbalanced parentheses, which would change the filter that contains them.
func isFilter(text string) bool {
	depth := 0
	for i, r := range text {
		switch r {
		case '(':
			depth++
		case ')':
			depth--
		}

		// The outer parenthesis must close at the last character, and no earlier.
		closed := depth <= 0
		last := i == len(text)-1
		if closed != last {
			return false
		}
	}

	_, err := ldap.CompileFilter(text)
	return err == nil && depth == 0
}

func errInvalidField(field, format string, args ...any) error {
	return window.InField(field, fleet.Errorf(fleet.Invalid, format, args...))
}
