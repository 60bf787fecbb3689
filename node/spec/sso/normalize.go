package sso

import (
	"crypto/x509"
	"encoding/pem"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/savedtext"
	"fleet/node/spec/notification"
)

// A Field is a setting of a provider that people type. Either Text or List is set.
type Field struct {
	Name string // as in errors and files
	Text *string
	List *[]string
}

// Fields returns the settings of a provider's OIDC or LDAP part.
func Fields(p *fleet.IdentityProvider) []Field {
	if o := p.OIDC; o != nil {
		return []Field{
			{Name: "Issuer", Text: &o.Issuer},
			{Name: "ClientID", Text: &o.ClientID},
			{Name: "ClientSecret", Text: &o.ClientSecret},
			{Name: "Scopes", List: &o.Scopes},
			{Name: "UserClaim", Text: &o.UserClaim},
			{Name: "GroupsClaim", Text: &o.GroupsClaim},
			{Name: "RedirectURL", Text: &o.RedirectURL},
			{Name: "Proxy", Text: &o.Proxy},
		}
	}
	if l := p.LDAP; l != nil {
		return []Field{
			{Name: "Servers", List: &l.Servers},
			{Name: "Domain", Text: &l.Domain},
			{Name: "BaseDN", Text: &l.BaseDN},
			{Name: "BindDN", Text: &l.BindDN},
			{Name: "BindPassword", Text: &l.BindPassword},
			{Name: "UserAttribute", Text: &l.UserAttribute},
			{Name: "UserFilter", Text: &l.UserFilter},
			{Name: "GroupBaseDN", Text: &l.GroupBaseDN},
			{Name: "Consoles", List: &l.Consoles},
			{Name: "ConsoleURL", Text: &l.ConsoleURL},
			{Name: "ConsoleCA", Text: &l.ConsoleCA},
		}
	}
	return nil
}

// Value returns the setting as one text.
func (f Field) Value() string {
	if f.List != nil {
		return strings.Join(*f.List, " ")
	}
	return *f.Text
}

// plainPort matches a server address that ends in one of LDAP's non-TLS ports.
var plainPort = lazyregexp.New(`:(389|3268)/*$`)

// Normalize converts the forms that people type to the stored form.
func Normalize(p *fleet.IdentityProvider) {
	for _, f := range Fields(p) {
		if f.List != nil {
			*f.List = words(*f.List)
		} else {
			*f.Text = strings.TrimSpace(*f.Text)
		}
	}
	p.Description = strings.TrimSpace(p.Description)
	p.CA = normalizeCA(p.CA)
	p.Groups = mergeGroups(p.Groups, p.LDAP != nil)

	if o := p.OIDC; o != nil {
		// A trailing slash stays, because tokens must name the issuer exactly.
		if issuer, _, pasted := strings.Cut(o.Issuer, "/.well-known/openid-configuration"); pasted {
			o.Issuer = issuer
		}
		o.Issuer = withScheme(o.Issuer, "https")
		notification.NormalizeReference(&o.ClientSecret)
	}

	if l := p.LDAP; l != nil {
		for i, server := range l.Servers {
			scheme := "ldaps"
			if plainPort.MatchString(server) {
				scheme = "ldap"
			}
			l.Servers[i] = strings.TrimRight(withScheme(server, scheme), "/")
		}
		l.Servers = words(l.Servers) // two spellings of a server may have become equal

		l.Domain = strings.ToLower(strings.TrimRight(l.Domain, "."))
		l.ConsoleURL = strings.TrimRight(withScheme(l.ConsoleURL, "https"), "/")
		l.ConsoleCA = normalizeCA(l.ConsoleCA)
		notification.NormalizeReference(&l.BindPassword)
	}
}

func withScheme(address, fallback string) string {
	if scheme, rest, ok := strings.Cut(address, "://"); ok {
		return strings.ToLower(scheme) + "://" + rest
	}
	if address == "" {
		return ""
	}
	return fallback + "://" + address
}

// words splits lists at commas and spaces, and omits duplicates.
func words(lists []string) (all []string) {
	seen := map[string]bool{}
	for word := range strings.FieldsSeq(strings.ReplaceAll(strings.Join(lists, " "), ",", " ")) {
		if !seen[word] {
			seen[word] = true
			all = append(all, word)
		}
	}
	return all
}

func mergeGroups(groups []fleet.GroupRoles, ignoreCase bool) (merged []fleet.GroupRoles) {
	places := map[string]int{}
	for _, g := range groups {
		name := strings.TrimSpace(g.Group)
		key := name
		if ignoreCase {
			key = strings.ToLower(name)
		}

		i, seen := places[key]
		if !seen {
			i = len(merged)
			places[key] = i
			merged = append(merged, fleet.GroupRoles{Group: name})
		}
		merged[i].Roles = words(slices.Concat(merged[i].Roles, g.Roles))
	}
	return merged
}

func normalizeCA(text string) string {
	text = strings.NewReplacer("\r\n", "\n", "\ufeff", "").Replace(text)
	text = strings.TrimSpace(text)
	if text == "" {
		return ""
	}
	return text + "\n"
}

// DecodeCA returns a certificate file as PEM. Windows exports DER and UTF-16.
func DecodeCA(file []byte) (string, error) {
	text, err := asPEM(file)
	if err != nil {
		return "", fleet.Errorf(fleet.Invalid, "expected certificates in PEM or DER format: %w", err)
	}
	if !strings.Contains(string(text), "-----BEGIN") {
		return "", fleet.Errorf(fleet.Invalid, "expected certificates in PEM or DER format")
	}
	return string(text), nil
}

// asPEM converts a DER file to PEM. Any other file is assumed to be PEM, and is decoded as text.
func asPEM(file []byte) ([]byte, error) {
	certificates, err := x509.ParseCertificates(file)
	if err != nil {
		return savedtext.Decode(file)
	}

	var text []byte
	for _, c := range certificates {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw})...)
	}
	return text, nil
}

// ParseGroup reads GROUP=ROLE[,ROLE]. The group can be a DN, so it ends at the last "=".
func ParseGroup(text string) (g fleet.GroupRoles, _ error) {
	if i := strings.LastIndexByte(text, '='); i >= 0 {
		g = fleet.GroupRoles{Group: strings.TrimSpace(text[:i]), Roles: words([]string{text[i+1:]})}
	}
	if g.Group == "" || len(g.Roles) == 0 {
		return g, fleet.Errorf(fleet.Invalid, "expected GROUP=ROLE[,ROLE], not %.80q", text)
	}
	return g, nil
}

// ParseLifetime reads a duration such as 8h or 2d, and returns its seconds.
func ParseLifetime(text string) (int64, error) {
	compact := strings.ToLower(strings.Join(strings.Fields(text), ""))
	d, err := parseDaysOrDuration(compact)
	if err != nil || d < time.Second || d > MaxLifetime {
		return 0, fleet.Errorf(fleet.Invalid, "expected a duration of at most 7d, such as 30m or 8h, not %.40q", text)
	}
	return int64(d / time.Second), nil
}

// parseDaysOrDuration is like time.ParseDuration, but also accepts whole days, such as 2d.
func parseDaysOrDuration(text string) (time.Duration, error) {
	days, inDays := strings.CutSuffix(text, "d")
	if !inDays {
		return time.ParseDuration(text)
	}
	n, err := strconv.ParseUint(days, 10, 12) // with 12 bits, the product cannot overflow
	return time.Duration(n) * 24 * time.Hour, err
}

// FormatLifetime is the inverse of ParseLifetime.
func FormatLifetime(d time.Duration) string {
	return strings.NewReplacer("h0m0s", "h", "m0s", "m").Replace(d.String())
}
