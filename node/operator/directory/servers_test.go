//go:build sso

package directory

// These tests use the servers of scripts/sso/slapd.sh and samba.sh.

import (
	"encoding/base64"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"fleet/node/fleet"
)

const (
	slapdURL, slapdBase = "ldaps://localhost:13636", "dc=example,dc=org"
	sambaURL, sambaBase = "ldaps://localhost", "dc=corp,dc=example,dc=org"
)

func serverFile(t *testing.T, name string) string {
	t.Helper()
	content, err := os.ReadFile(filepath.Join(os.Getenv("SSO_DIR"), name))
	if err != nil {
		t.Fatalf("run this test with scripts/sso/run.sh: %v", err)
	}
	return strings.TrimSpace(string(content))
}

func slapd(t *testing.T, groups ...string) Directory {
	p := provider(fleet.LDAPProvider{Servers: []string{slapdURL}, BaseDN: slapdBase, BindDN: "cn=reader," + slapdBase}, groups...)
	p.CA = serverFile(t, "ca.pem")
	return Directory{Provider: p, BindPassword: serverFile(t, "password")}
}

func samba(t *testing.T, groups ...string) Directory {
	d := slapd(t, groups...)
	d.Provider.LDAP = &fleet.LDAPProvider{Servers: []string{sambaURL}, Domain: "corp.example.org", BindDN: "reader@corp.example.org"}
	return d
}

// tool runs one of OpenLDAP's clients.
func tool(t *testing.T, name, server, who string, args ...string) (string, error) {
	password := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(password, []byte(serverFile(t, "password")), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), name, append([]string{"-x", "-H", strings.Replace(server, "localhost", "127.0.0.1", 1), "-D", who, "-y", password}, args...)...)
	cmd.Env = append(os.Environ(), "LDAPTLS_CACERT="+filepath.Join(os.Getenv("SSO_DIR"), "ca.pem"))
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// ldapsearch returns the sorted values of an attribute.
func ldapsearch(t *testing.T, d Directory, attribute string, args ...string) (values []string) {
	t.Helper()
	out, err := tool(t, "ldapsearch", d.Provider.LDAP.Servers[0], d.Provider.LDAP.BindDN, slices.Concat([]string{"-LLL", "-o", "ldif-wrap=no"}, args, []string{attribute})...)
	for _, line := range strings.Split(out, "\n") {
		if text, ok := strings.CutPrefix(line, attribute+": "); ok {
			values = append(values, text)
		} else if text, ok := strings.CutPrefix(line, attribute+":: "); ok {
			raw, _ := base64.StdEncoding.DecodeString(text)
			values = append(values, string(raw))
		}
	}
	if err != nil || len(values) == 0 {
		t.Fatalf("ldapsearch %q: %v: %s", args, err, out)
	}
	slices.Sort(values)
	return values
}

// checkUsers compares outcomes with and without a password, and with and without the bind account.
// An outcome "A | B" is A with the bind account, and B without it.
func checkUsers(t *testing.T, d Directory, want map[string]string) {
	own := Directory{Provider: new(*d.Provider)}
	own.Provider.LDAP = new(*d.Provider.LDAP)
	own.Provider.LDAP.BindDN = ""
	for user, want := range want {
		want, alone, _ := strings.Cut(want, " | ")
		if alone == "" {
			alone = want
		}
		if got := outcome(d.Authenticate(t.Context(), user, d.BindPassword)); got != want {
			t.Errorf("Authenticate(%q) = %s, want %s", user, got, want)
		}
		if got := outcome(d.Find(t.Context(), user)); got != want {
			t.Errorf("Find(%q) = %s, want %s", user, got, want)
		}
		if got := outcome(own.Authenticate(t.Context(), user, d.BindPassword)); got != alone {
			t.Errorf("without a bind account, Authenticate(%q) = %s, want %s", user, got, alone)
		}
	}
	for _, d := range []Directory{d, own} {
		expect(t, outcome(d.Authenticate(t.Context(), "bob", "wrong")), denied+wrongPassword)
	}
}

func TestSlapdUsers(t *testing.T) {
	const alice, nobody = "alice [frontend web-team] [web-team]", denied + "no entry under dc=example,dc=org has that user name"
	d := slapd(t, "web-team", "db-team", "unix", "admins")
	checkUsers(t, d, map[string]string{
		"alice": alice, " ALICE\n": alice, "alice@Example.org": alice, "ａlice": alice,
		"bob":     "bob [db-team] [db-team]",
		"carol":   "carol [admins] []", // two groups have that name
		"posix":   "posix [unix] [unix]",
		"JOSÉ":    "José [frontend web-team] [web-team]",
		"st*r(x)": "st*r(x) [frontend web-team] [web-team]",
		"ali*":    nobody, "alice)(uid=*": nobody, `\61lice`: nobody, "alice@other.org": nobody, `OTHER\alice`: nobody,
		"dave": denied + accountDisabled, "inactive": denied + accountDisabled, "expired": denied + accountExpired, "reset": denied + passwordReset,
		"locked": denied + `the account was locked at "20200101000000Z" and has not logged in since`,
		"twin":   denied + `the user name matches several entries: "uid=twin,ou=people,dc=example,dc=org" and "uid=twin,ou=guests,ou=people,dc=example,dc=org"`,
		"joiner": unavailable + slapdURL + `: list the groups: search "dc=example,dc=org": LDAP Result Code 4 "Size Limit Exceeded"`,
	})
	expect(t, outcome(d.Authenticate(t.Context(), "stale", d.BindPassword)), denied+passwordExpired)
	expect(t, outcome(d.Authenticate(t.Context(), "unlocked", d.BindPassword)), "unlocked [] []")

	// A bind alone would let these people in.
	for _, user := range []string{"inactive", "expired", "reset"} {
		if out, err := tool(t, "ldapwhoami", slapdURL, "uid="+user+",ou=people,"+slapdBase); err != nil || !strings.Contains(out, "dn:uid="+user) {
			t.Errorf("ldapwhoami as %s: %v: %s", user, err, out)
		}
	}
	p, err := d.Find(t.Context(), "alice")
	if want := ldapsearch(t, d, "entryUUID", "-b", slapdBase, "(uid=alice)")[0]; err != nil || p.Subject != want {
		t.Errorf("got %+v, %v, want the subject %s", p, err, want)
	}
}

func TestSlapdWithFreeIPALayout(t *testing.T) {
	const copied = "cn=ipa-team,cn=groups,cn=compat," + slapdBase
	d := slapd(t, "ipa-team", copied)
	checkUsers(t, d, map[string]string{"ipa": "ipa [ipa-team] [ipa-team " + copied + "]"})
	if _, warnings := d.Check(t.Context()); len(warnings) > 0 {
		t.Errorf("warnings: %q", warnings)
	}

	// An anonymous client cannot read the expiry.
	for _, bindDN := range []string{d.Provider.LDAP.BindDN, ""} {
		d.Provider.LDAP.BindDN = bindDN
		expect(t, outcome(d.Authenticate(t.Context(), "ipa-stale", d.BindPassword)), denied+passwordExpired)
		expect(t, outcome(d.Authenticate(t.Context(), "ipa-expired", d.BindPassword)), denied+accountExpired)
	}

	// The copy must not admit a user whom the filter excludes.
	d.Provider.LDAP.UserFilter = "(!(objectClass=extensibleObject))"
	expect(t, outcome(d.Authenticate(t.Context(), "ipa", d.BindPassword)),
		denied+"no entry under "+slapdBase+" has that user name and matches "+d.Provider.LDAP.UserFilter)

	d = slapd(t, "ipa-team")
	d.Provider.LDAP.BaseDN = "cn=compat," + slapdBase
	expect(t, outcome(d.Authenticate(t.Context(), "ipa", d.BindPassword)), "ipa [ipa-team] [ipa-team]")
}

func TestSambaUsers(t *testing.T) {
	const (
		web    = " [Domain Users Users everyone-nested frontend web-team] [web-team]"
		nobody = denied + "no entry under " + sambaBase + " has that user name | " + denied + wrongPassword
	)
	d := samba(t, "web-team", "db-team", "newsletter", "behind-newsletter")
	checkUsers(t, d, map[string]string{
		" ALICE ": "alice" + web, "Alice@CORP.example.org": "alice" + web, `corp\alice`: "alice" + web, `corp.example.org\alice`: "alice" + web,
		"jose": "jose" + web, "j.nunez@example.com": "jose" + web, "jose@corp.example.org": "jose" + web,
		"bob":         "bob [Domain Users Users db-team everyone-nested] [db-team]",
		"carol":       "carol [Domain Users Users everyone-nested] []",
		`OTHER\alice`: denied + "the user name has a domain other than corp.example.org | " + denied + wrongPassword,
		"ali*":        nobody, "alice@example.com": nobody, "DC1$": nobody,
		"dave": denied + accountDisabled, "expired": denied + accountExpired, "locked": denied + accountLocked, "reset": denied + passwordReset,
	})

	inChain := ldapsearch(t, d, "cn", "-b", sambaBase, "(member:1.2.840.113556.1.4.1941:=cn=carol,ou=people,"+sambaBase+")")
	expect(t, fmt.Sprint(inChain), "[behind-newsletter newsletter]") // the in-chain matching rule returns the wrong groups, so groupsOf does not use it

	// The groups are those that the domain controller puts in the user's token, and the subject is the GUID.
	for user, cn := range map[string]string{"alice": "Alice Adams", "carol": "carol"} {
		p, err := d.Find(t.Context(), user)
		if err != nil {
			t.Fatal(err)
		}
		terms := ""
		for _, sid := range ldapsearch(t, d, "tokenGroups", "-s", "base", "-b", "cn="+cn+",ou=people,"+sambaBase) {
			terms += equalityFilter("objectSid", sid)
		}
		expect(t, fmt.Sprint(p.Groups), fmt.Sprint(ldapsearch(t, d, "sAMAccountName", "-b", sambaBase, "(|"+terms+")")))
		expect(t, ldapsearch(t, d, "sAMAccountName", "-s", "base", "-b", "<GUID="+p.Subject+">")[0], user)
	}
}

func TestSettingsOnServers(t *testing.T) {
	const adAlice, adGroups = "alice [Domain Users Users everyone-nested frontend web-team] ", "OU=Groups," + sambaBase
	for _, c := range []struct {
		d          Directory
		change     func(*fleet.LDAPProvider)
		user, want string
		warnings   []string
	}{
		{
			slapd(t, "WEB-TEAM", "CN=Frontend, OU=groups, DC=example, DC=org", "cn=frontend,ou=people,"+slapdBase, "webteam"),
			func(p *fleet.LDAPProvider) { p.Servers = []string{"ldap://localhost:13389"} },
			"alice", "alice [frontend web-team] [WEB-TEAM CN=Frontend, OU=groups, DC=example, DC=org]",
			[]string{`there is no group "cn=frontend,ou=people,dc=example,dc=org" under dc=example,dc=org`, `there is no group "webteam" under dc=example,dc=org`},
		},
		{
			slapd(t, "admins", "cn=admins,ou=groups,"+slapdBase, "cn=admins,ou=projects,ou=groups,"+slapdBase), func(*fleet.LDAPProvider) {},
			"carol", "carol [admins] [cn=admins,ou=projects,ou=groups,dc=example,dc=org]",
			[]string{`group "admins" is ambiguous and grants nothing: specify a DN, such as "cn=admins,ou=groups,dc=example,dc=org" or "cn=admins,ou=projects,ou=groups,dc=example,dc=org"`},
		},
		{
			slapd(t, "admins", "cn=admins,ou=groups,"+slapdBase),
			func(p *fleet.LDAPProvider) {
				p.GroupBaseDN, p.UserAttribute = "ou=projects,ou=groups,"+slapdBase, "mail"
			},
			"Carol@example.org", "carol@example.org [admins] [admins]",
			[]string{`there is no group "cn=admins,ou=groups,dc=example,dc=org" under ou=projects,ou=groups,dc=example,dc=org`},
		},
		{
			slapd(t), func(p *fleet.LDAPProvider) { p.UserFilter = "sn=bob" },
			"alice", denied + "no entry under dc=example,dc=org has that user name and matches (sn=bob)", nil,
		},
		{
			samba(t, `corp\Web-Team`, `OTHER\web-team`, "domain users", "cn=FRONTEND, "+adGroups, "newsletter"),
			func(p *fleet.LDAPProvider) { p.Servers, p.BindDN = []string{"ldap://localhost"}, "reader" },
			"alice", adAlice + `[corp\Web-Team domain users cn=FRONTEND, ` + adGroups + "]",
			[]string{`there is no security group "OTHER\\web-team" under ` + sambaBase, `there is no security group "newsletter" under ` + sambaBase},
		},
		{
			samba(t, "everyone-nested", "Domain Users"), func(p *fleet.LDAPProvider) { p.GroupBaseDN, p.BindDN = adGroups, `CORP\reader` },
			"alice", adAlice + "[everyone-nested]", []string{`there is no security group "Domain Users" under ou=Groups,` + sambaBase},
		},
		{
			samba(t, "cn=bases de données,"+adGroups), func(p *fleet.LDAPProvider) { p.BaseDN = "OU=People, " + sambaBase },
			"bob", "bob [Domain Users Users db-team everyone-nested] [cn=bases de données," + adGroups + "]", nil,
		},
		{
			samba(t, "db-team"), func(p *fleet.LDAPProvider) { p.UserFilter, p.BindDN = "(cn=bob)", "" },
			"alice", denied + "no entry under " + sambaBase + " has that user name and matches (cn=bob)",
			[]string{"the mapped groups cannot be checked without a bind account"},
		},
		{ // the bind finds mimic by the UPN, and the search finds alice by her mail address
			samba(t), func(p *fleet.LDAPProvider) { p.UserAttribute, p.UserFilter, p.BindDN = "mail", "(mail=*)", "" },
			"alice@example.org", denied + `cannot confirm that the password belongs to "CN=Alice Adams,OU=People,DC=corp,DC=example,DC=org"`, nil,
		},
	} {
		c.change(c.d.Provider.LDAP)
		expect(t, outcome(c.d.Authenticate(t.Context(), c.user, c.d.BindPassword)), c.want)
		servers, warnings := c.d.Check(t.Context())
		expect(t, fmt.Sprintf("%q %q", servers, warnings), fmt.Sprintf("%q %q", []ServerCheck{{Server: c.d.Provider.LDAP.Servers[0]}}, c.warnings))
	}
}

func TestProblemsOfServers(t *testing.T) {
	for _, open := range []func(*testing.T, ...string) Directory{slapd, samba} {
		d := open(t)
		password := d.BindPassword
		d.BindPassword = "wrong"
		expect(t, outcome(d.Authenticate(t.Context(), "alice", password)),
			fleet.Unavailable.String()+": the directory rejects the bind account "+d.Provider.LDAP.BindDN+": "+wrongPassword)

		d = open(t)
		d.ShowDNs = true
		if got := outcome(d.Find(t.Context(), "bob")); !strings.Contains(strings.ToLower(got), ",ou=groups,dc=") {
			t.Errorf("with ShowDNs: %s", got)
		}
		d.Provider.LDAP.BaseDN = "ou=missing," + sambaBase
		if servers, _ := d.Check(t.Context()); !strings.Contains(servers[0].Problem, "does not exist") {
			t.Errorf("with a wrong base: %q", servers)
		}
	}
}
