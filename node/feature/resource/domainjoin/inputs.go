package domainjoin

// The inputs of aws:domainJoin.

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"unicode"

	"fleet/node/document"
	"fleet/node/feature/resource/converge"
	"fleet/node/lib/lazyregexp"
)

// domain is a step of aws:domainJoin.
type domain struct {
	action *Action
	step   *converge.Step

	name     string // in lower case
	ou       string // a complete distinguished name
	server   string
	user     string
	password string // only the reference to a secret
	hostName string // name of the machine account
	digits   string
	dns      []string
}

var (
	dnsName     = lazyregexp.New(`^[a-z0-9][a-z0-9_-]*(\.[a-z0-9][a-z0-9_-]*)*$`)
	netBIOSName = lazyregexp.New(`^[A-Za-z0-9][A-Za-z0-9_-]*$`)
)

const maxAccountName = 15

func (a *Action) readDomain(s *converge.Step) (*domain, error) {
	d := &domain{action: a, step: s}
	inputs := []struct {
		name  string
		value *string
	}{
		{"directoryName", &d.name},
		{"directoryOU", &d.ou},
		{"server", &d.server},
		{"user", &d.user},
		{"password", &d.password},
		{"hostName", &d.hostName},
		{"hostNameNumAppendDigits", &d.digits},
	}
	for _, input := range inputs {
		text, err := s.Text(input.name)
		if err != nil {
			return nil, err
		}
		*input.value = strings.TrimSpace(text)
		if input.value != &d.password && strings.ContainsFunc(*input.value, unicode.IsControl) {
			return nil, fmt.Errorf("input %s: contains a control character", input.name)
		}
	}

	d.name = strings.TrimSuffix(strings.ToLower(d.name), ".")
	d.server = strings.TrimSuffix(strings.ToLower(d.server), ".")
	_, notAddress := netip.ParseAddr(d.server)
	switch {
	case !dnsName.MatchString(d.name):
		return nil, fmt.Errorf("input directoryName: invalid value %.64q: expected a DNS name such as corp.example.com", d.name)
	case d.server != "" && notAddress != nil && !dnsName.MatchString(d.server):
		return nil, fmt.Errorf("input server: invalid value %.64q: expected the DNS name of a domain controller", d.server)
	case d.password != "" && !isSecretReference(d.password):
		return nil, errors.New("input password: expected a secret parameter, as in {{ssm-secure:/ad/password}}; store it with: fleet param put NAME --secret")
	case d.ou != "" && !strings.Contains(d.ou, "="):
		return nil, fmt.Errorf("input directoryOU: invalid value %.64q: expected a distinguished name such as OU=Servers,DC=corp,DC=example,DC=com", d.ou)
	case d.ou != "" && !strings.Contains(strings.ToUpper(d.ou), "DC="):
		d.ou += ",DC=" + strings.ReplaceAll(d.name, ".", ",DC=")
	}

	keep, err := s.Flag("keepHostName", false)
	if err != nil {
		return nil, err
	}
	if keep {
		d.hostName, d.digits = "", ""
	}

	d.dns, err = s.Texts("dnsIpAddresses")
	return d, err
}

// isSecretReference reports whether an input has secrets and nothing else.
func isSecretReference(input string) bool {
	rest, secret, err := document.OpenSecrets([]string{input}, func(string, uint32) (string, error) { return "", nil })
	return err == nil && secret && rest[0] == ""
}

// accountName returns the name of the machine account. It refuses names that several hosts
// would share, because each join disconnects the host that had the account before.
func (d *domain) accountName() (string, error) {
	host, err := d.action.HostName()
	if err != nil {
		return "", err
	}

	name, _, _ := strings.Cut(cmp.Or(d.hostName, host), ".")
	switch {
	case strings.Trim(d.digits, "0") != "":
		return "", errors.New("hostNameNumAppendDigits is not supported: remove it and hostName to use each host's own name")
	case len(name) > maxAccountName:
		return "", fmt.Errorf("the name %.64q exceeds Active Directory's limit of %d characters: set hostName to a shorter, unique name", name, maxAccountName)
	case !netBIOSName.MatchString(name) || strings.EqualFold(name, "localhost"):
		return "", fmt.Errorf("%q cannot be the name of a machine account: set hostName to a unique name of letters, digits and hyphens", name)
	}
	return strings.ToUpper(name), nil
}
