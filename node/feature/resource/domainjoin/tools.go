package domainjoin

// How aws:domainJoin runs realm and adcli, and reads their output.

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"fleet/node/feature/resource/converge"
	"fleet/node/system/process"
)

// realm is an entry in the output of realm list or realm discover.
type realm struct {
	domain   string
	client   string   // sssd or winbind
	packages []string // that realmd requires
}

// parseRealms reads a listing in which each realm has a heading and indented properties:
//
//	corp.example.com
//	  domain-name: corp.example.com
//	  client-software: sssd
//	  required-package: adcli
func parseRealms(output string) (realms []realm) {
	for line := range strings.Lines(output) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), ": ")
		if key == "" {
			continue
		}
		if isHeading := line[0] != ' '; isHeading {
			realms = append(realms, realm{domain: key})
			continue
		}
		if len(realms) == 0 || value == "" {
			continue
		}

		current := &realms[len(realms)-1]
		switch key {
		case "domain-name":
			current.domain = value
		case "client-software":
			current.client = value
		case "required-package":
			current.packages = append(current.packages, value)
		}
	}
	return realms
}

// realms runs realm list or realm discover. A file server can have entries for both SSSD and
// Winbind. Sorting them by client puts "sssd" first.
func (d *domain) realms(ctx context.Context, args ...string) ([]realm, error) {
	output, err := d.step.Read(ctx, "realm", args...)
	if err != nil {
		return nil, d.explain(err)
	}
	realms := parseRealms(output)
	slices.SortStableFunc(realms, func(a, b realm) int { return strings.Compare(a.client, b.client) })
	return realms, nil
}

// adcliArgs returns the first arguments of an adcli command.
func (d *domain) adcliArgs(command string) []string {
	args := []string{command, "--domain=" + d.name}
	if d.server != "" {
		args = append(args, "--domain-controller="+d.server)
	}
	return args
}

// principal converts the user from NAME, NAME@domain or DOMAIN\NAME to what Kerberos accepts.
func (d *domain) principal(ctx context.Context) (string, error) {
	if name, suffix, ok := strings.Cut(d.user, "@"); ok {
		return name + "@" + strings.ToUpper(suffix), nil
	}
	prefix, name, ok := strings.Cut(d.user, `\`)
	if !ok {
		return d.user, nil
	}

	// The prefix can be dropped only if it names this domain, in full or by its short name. adcli
	// prints the latter as "domain-short = CORP".
	info, err := d.step.Read(ctx, "adcli", d.adcliArgs("info")...)
	if err != nil {
		return "", d.explain(err)
	}
	shortNameLine := "\ndomain-short = " + strings.ToLower(prefix) + "\n"
	isShortName := strings.Contains(strings.ToLower(info), shortNameLine)
	if !strings.EqualFold(prefix, d.name) && !isShortName {
		return "", fmt.Errorf("input user: %.64q is not this domain; write an account of another domain as NAME@DNS-DOMAIN", prefix)
	}
	return name, nil
}

// feedPassword pipes a variable to a program. A process that can outlive the agent has no
// stdin, and printf is built into the shell, so the password is in no process's arguments.
const feedPassword = `printf %s "$JOIN_PASSWORD" | { unset JOIN_PASSWORD; exec "$@"; }`

func (d *domain) openPassword(ctx context.Context) (string, error) {
	password, _, err := d.step.OpenSecrets(ctx, d.password)
	switch {
	case err != nil:
		return "", fmt.Errorf("input password: %w", err)
	case password == "" || strings.ContainsAny(password, "\r\n\x00"): // sending such a password would count as a failed login
		return "", errors.New("input password: the secret is empty or contains a line break")
	}
	return password, nil
}

// runWithPassword runs a program that reads the password from stdin.
func (d *domain) runWithPassword(ctx context.Context, program string, args []string) error {
	// This only validates the password. The process gets it through the reference below.
	if _, err := d.openPassword(ctx); err != nil {
		return err
	}

	err := d.step.Run(ctx, process.Spec{
		Args: append([]string{"/bin/sh", "-c", feedPassword, "sh", d.step.Host.LookPath(program)}, args...),
		Env:  []string{"JOIN_PASSWORD=" + d.password}, // a secret reference, which Task.Start resolves
	})
	if exit, ok := errors.AsType[*converge.ExitError](err); ok {
		exit.Program = program // instead of the shell that started it
	}
	return d.explain(err)
}

func errMissingPackages(names []string) error {
	if len(names) == 0 {
		return nil
	}
	return fmt.Errorf("missing packages: %s; install them first, for example with a fleet:package step", strings.Join(names, ", "))
}

// needPrograms returns an error that lists the packages to install if any of the programs is missing.
func (d *domain) needPrograms(programs ...string) error {
	var missing []string
	for _, program := range programs {
		if d.step.Host.LookPath(program) == "" {
			packageName := strings.Replace(program, "realm", "realmd", 1) // other packages are named like their program
			missing = append(missing, packageName)
		}
	}
	return errMissingPackages(missing)
}

// needPackages fails if realm join would install a package, which it does without asking.
func (d *domain) needPackages(ctx context.Context, required []string) error {
	var missing []string
	for _, name := range required {
		if strings.HasPrefix(name, "samba-common") { // always listed, but not used with adcli
			continue
		}
		if !d.hasPackage(ctx, name) {
			missing = append(missing, name)
		}
	}
	return errMissingPackages(missing)
}

// hasPackage asks dpkg and then rpm. A host normally has only one of them, so an error means "no".
func (d *domain) hasPackage(ctx context.Context, name string) bool {
	status, _ := d.step.Read(ctx, "dpkg-query", "--show", "--showformat=${db:Status-Status}", "--", name) //nolint:errcheck // see above
	if strings.HasPrefix(status, "installed") {
		return true
	}
	_, err := d.step.Read(ctx, "rpm", "--query", "--whatprovides", "--", name)
	return err == nil
}

const noController = "cannot find or reach a domain controller: check that it is up and that the host's DNS servers resolve the domain"

// domainAdvice maps messages of realm, adcli and Kerberos to their causes. The first match applies.
var domainAdvice = []struct {
	advice   string
	messages []string
}{
	{"the clocks of the host and the controller differ too much: synchronize the time", []string{"Clock skew", "not yet valid"}},
	{"the account is disabled, locked or expired", []string{"credentials have been revoked", "has expired"}},
	{"wrong password for the join account", []string{"Preauthentication failed", "Password incorrect"}},
	{
		"the controller's address does not resolve back to its full name: fix reverse DNS or /etc/hosts, or set rdns = false in /etc/krb5.conf",
		[]string{"Server not found in Kerberos database", "does not specify default realm"},
	},
	{"the domain has no such user", []string{"not found in Kerberos database"}},
	{"check directoryOU", []string{"organizational unit"}},
	{"another machine account has this host's DNS name: delete that account", []string{"would cause a conflict", "000021C7"}},
	{"the user lacks permission to create or reset the machine account", []string{"Insufficient permissions to modify"}},
	{noController, []string{
		"No such realm", "discover domain", "usable domain controller", "connect to host", "resolve host",
		"Cannot contact any KDC", "Cannot find KDC", "contact LDAP server",
	}},
	{"realmd cannot verify its packages: install packagekit", []string{"packages are not installed", "PackageKit"}},
	{"realmd requires a running D-Bus", []string{"connect to system bus", "connect to realm service"}},
}

// explain puts the likely cause before the message of a failed program.
func (d *domain) explain(err error) error {
	exit, ok := errors.AsType[*converge.ExitError](err)
	if !ok {
		return err
	}

	message := exit.Error()
	for line := range strings.Lines(exit.Stderr) {
		if strings.HasPrefix(line, "adcli: ") { // more exact than realm's last line
			message = strings.TrimSpace(line)
		}
	}

	for _, a := range domainAdvice {
		if !slices.ContainsFunc(a.messages, func(m string) bool { return strings.Contains(message, m) }) {
			continue
		}
		if a.advice == noController && len(d.dns) > 0 {
			return fmt.Errorf("%s; fleet does not apply dnsIpAddresses %.100q (%s)", a.advice, d.dns, message)
		}
		return fmt.Errorf("%s (%s)", a.advice, message)
	}
	return errors.New(message)
}
