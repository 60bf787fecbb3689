package directory

import (
	"context"
	"errors"
	"fmt"

	"github.com/go-ldap/ldap/v3"
)

// ServerCheck is the result of trying one server.
type ServerCheck struct {
	Server  string `json:"Server"`
	Problem string `json:"Problem,omitempty"`
}

// Check connects to every server and binds with the bind account. The warnings name mapped
// groups that are missing or ambiguous.
func (d Directory) Check(ctx context.Context) (servers []ServerCheck, warnings []string) {
	s, err := d.settings()
	if err != nil {
		return []ServerCheck{{Problem: describe(err)}}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, totalTimeout)
	defer cancel()

	var check checker
	for _, server := range s.servers {
		result := ServerCheck{Server: server}
		if err := s.connect(ctx, server, check.checkServer); err != nil {
			result.Problem = describe(err)
		}
		servers = append(servers, result)
	}
	return servers, check.warnings
}

// checker carries what Check has learned from one server to the next.
type checker struct {
	bindRefused   bool // a server rejected the bind account
	groupsChecked bool // the groups are checked on only one server
	warnings      []string
}

func (k *checker) checkServer(c *conn) error {
	if k.bindRefused {
		return errors.New("the bind account was not tried here, to avoid a lockout")
	}
	if err := c.bindReader(); err != nil {
		k.bindRefused = isFinal(err)
		return err
	}
	if err := c.checkBases(); err != nil {
		return err
	}
	if k.groupsChecked {
		return nil
	}

	warnings, err := c.checkGroups()
	if err != nil {
		return err
	}
	k.warnings = warnings
	k.groupsChecked = true
	return nil
}

// checkBases verifies that the base DNs exist. It skips those that cannot be read without a
// user's password.
func (c *conn) checkBases() error {
	var bases []string
	switch {
	case c.bindName != "":
		bases = []string{c.userBase.String(), c.groupBase.String()}
	case c.domain != "":
		bases = []string{""} // Active Directory shows only the root DSE to an anonymous client
	default:
		bases = []string{c.userBase.String()} // groups are searched only after the user's bind
	}

	for _, base := range bases {
		switch _, err := c.search(base, ldap.ScopeBaseObject, "(objectClass=*)", 1, "objectClass"); {
		case ldap.IsErrorWithCode(err, ldap.LDAPResultNoSuchObject):
			return fmt.Errorf("the base DN %q does not exist, or is hidden from this account", base)
		case err != nil:
			return err
		}
	}
	return nil
}

func (c *conn) checkGroups() (warnings []string, _ error) {
	if c.bindName == "" && len(c.mappings) > 0 {
		return []string{"the mapped groups cannot be checked without a bind account"}, nil
	}

	kind := "group"
	if c.domain != "" {
		kind = "security group"
	}
	for _, m := range c.mappings {
		base := c.groupBase
		if m.dn != nil {
			base = c.walkBase
		}

		entries, err := c.resolve(m)
		outsideBase := m.dn != nil && !base.AncestorOfFold(m.dn) && !base.EqualFold(m.dn)
		switch {
		case err != nil:
			return nil, err
		case len(entries) == 0 || outsideBase:
			warnings = append(warnings, fmt.Sprintf("there is no %s %q under %s", kind, m.text, base))
		case len(entries) > 1:
			warnings = append(warnings, fmt.Sprintf("group %q is ambiguous and grants nothing: specify a DN, such as %.200q or %.200q",
				m.text, entries[0].DN, entries[1].DN))
		}
	}
	return warnings, nil
}
