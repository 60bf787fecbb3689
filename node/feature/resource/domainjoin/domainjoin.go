// Package domainjoin implements the action aws:domainJoin, which makes the host a member of an Active
// Directory domain. It uses realmd, adcli and SSSD on Linux, and the system's API on Windows.
//
// A member has a machine account in the domain, whose keys Linux keeps in a keytab file. A step
// repeats its passes until one changes nothing, so the pass after a join verifies that account.
package domainjoin

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
	"time"

	"fleet/node/feature/resource/converge"
	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/sleep"
	"fleet/node/system/process"
)

// Action is aws:domainJoin on one host.
type Action struct {
	HostName func() (string, error)
	NetSetup NetSetup // nil except on Windows

	// ReplicationWait is the delay between attempts to verify a new machine account.
	ReplicationWait time.Duration
}

// SystemAction returns the Action of this host.
func SystemAction() Action {
	return Action{HostName: os.Hostname, NetSetup: systemNetSetup(), ReplicationWait: 5 * time.Second}
}

// noCredentials is the result of a step written for AWS, which supplies the credentials itself.
const noCredentials = converge.Skip(`to join a domain, add the inputs "user" and "password" (a secret parameter) to this aws:domainJoin step`)

func writtenForAWS(s *converge.Step) bool {
	_, hasUser := s.Step.Inputs["user"]
	_, hasPassword := s.Step.Inputs["password"]
	return !hasUser && !hasPassword
}

// SkipUnsupported returns a converge.Skip if a step was written for AWS and cannot run here.
// It must come before Step.Converge, which would fail such a step.
func SkipUnsupported(s *converge.Step) error {
	// The input named "check" is validated first, so that a bad value fails the step on every host.
	if _, err := s.Flag("check", false); err != nil {
		return err
	}

	canJoin := runtime.GOOS == "windows" || (runtime.GOOS == "linux" && s.Account.Own)
	if !canJoin && writtenForAWS(s) && !s.Step.Old {
		return converge.Skip("aws:domainJoin runs only on Linux, as root") // as in release 0.2.0
	}
	return nil
}

// Ensure makes one pass of aws:domainJoin.
func (a *Action) Ensure(ctx context.Context, s *converge.Step) error {
	if a.NetSetup == nil && writtenForAWS(s) {
		return a.ensureWithoutCredentials(ctx, s)
	}

	d, err := a.readDomain(s)
	if err != nil {
		return err
	}
	if !writtenForAWS(s) {
		if err := s.CheckInputs(); err != nil {
			return err
		}
	}

	if a.NetSetup != nil {
		return d.ensureWindowsMember(ctx, a.NetSetup)
	}
	return d.ensureLinuxMember(ctx)
}

// ensureWithoutCredentials handles a step that was written for AWS, on Linux. Such a step cannot
// join a domain, so it is skipped unless the host is known to be a member already.
func (a *Action) ensureWithoutCredentials(ctx context.Context, s *converge.Step) error {
	var notMember error = noCredentials
	if s.Step.Old { // schemas before 2.2 have no skipped steps
		notMember = errors.New(string(noCredentials))
	}

	d, err := a.readDomain(s)
	if err != nil {
		return notMember
	}
	realms, err := d.joinedRealms(ctx)
	if err != nil {
		return notMember
	}
	if i := slices.IndexFunc(realms, d.isRealm); i < 0 || realms[i].client != "sssd" {
		return notMember
	}

	s.Subject = "domain " + d.name
	return d.ensureMembership(ctx)
}

// joinedRealms returns the realms that the host is a member of. Without realmd, there are none.
func (d *domain) joinedRealms(ctx context.Context) ([]realm, error) {
	if d.step.Host.LookPath("realm") == "" {
		return nil, nil
	}
	return d.realms(ctx, "list")
}

func (d *domain) isRealm(r realm) bool { return strings.EqualFold(r.domain, d.name) }

func (d *domain) ensureLinuxMember(ctx context.Context) error {
	realms, err := d.joinedRealms(ctx)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(realms, d.isRealm)

	s := d.step
	s.Subject = "domain " + d.name
	switch {
	case len(realms) == 0:
		return d.changeAccount(ctx, "join as ", d.join)
	case i < 0:
		return fmt.Errorf("%s: the host is a member of %s; to move it, run realm leave first", s.Subject, realms[0].domain)
	case realms[i].client != "sssd":
		return fmt.Errorf("%s: the host joined with %s, and only SSSD is supported", s.Subject, realms[i].client)
	}
	return d.ensureMembership(ctx)
}

// changedInThisRun reports whether the step has already reported a change, such as a join.
func (d *domain) changedInThisRun() bool { return len(d.step.Reported) > 0 }

const replicationTries = 12

// ensureMembership verifies the machine account and SSSD of a host that has joined.
func (d *domain) ensureMembership(ctx context.Context) error {
	for try := 1; ; try++ {
		rejected, err := d.testAccount(ctx)
		if err != nil {
			return fmt.Errorf("%s: cannot verify the machine account: %w", d.step.Subject, err)
		}
		if rejected == nil {
			return d.ensureSSSDRuns(ctx)
		}
		if !d.changedInThisRun() {
			return d.repairAccount(ctx, rejected)
		}

		// If this run has just joined, the account may not have replicated to all domain controllers.
		// Retry the test instead of rejoining, so that a run sends the password at most once.
		if try == replicationTries || ctx.Err() != nil {
			return fmt.Errorf("%s: the machine account does not work after the change: %s", d.step.Subject, rejected.reason)
		}
		sleep.For(ctx, d.action.ReplicationWait)
	}
}

// repairAccount rejoins the domain, unless the host would now use another account than it joined
// with. A renamed or cloned host must not take over the account of another.
func (d *domain) repairAccount(ctx context.Context, rejected *rejection) error {
	name, err := d.accountName() // changeAccount reports the error
	bothKnown := err == nil && rejected.account != ""
	if bothKnown && !strings.EqualFold(name, rejected.account) {
		return fmt.Errorf("%s: %s, and the host joined as %s, not %s; set hostName to %[3]s, or run realm leave",
			d.step.Subject, rejected.reason, rejected.account, name)
	}
	return d.changeAccount(ctx, rejected.reason+": rejoin as ", d.rejoin)
}

// ensureSSSDRuns starts SSSD if the host has systemd and the service is not active.
func (d *domain) ensureSSSDRuns(ctx context.Context) error {
	if d.step.Host.LookPath("systemctl") == "" {
		return nil
	}

	_, err := d.step.Read(ctx, "systemctl", "is-active", "--quiet", "sssd.service")
	if err == nil {
		return nil
	}
	if converge.ExitCode(err) <= 0 { // systemctl did not finish, so the state is unknown
		return err
	}
	return d.step.Change("start sssd", func() error { return d.restartSSSD(ctx) })
}

// rejection is evidence that the machine account is unusable.
type rejection struct {
	reason  string
	account string // as in the keytab; "" if there is none
}

// accountError captures the account and the message in an error of adcli, such as
// "... machine account: WEB1: Preauthentication failed".
var accountError = lazyregexp.New(`machine account: ([^: ]+): (.*)`)

// testAccount logs in with the host's keytab. Any failure other than a known rejection is an
// error, because it says nothing about the account.
func (d *domain) testAccount(ctx context.Context) (*rejection, error) {
	if err := d.needPrograms("adcli"); err != nil {
		return nil, err
	}

	_, err := d.step.Read(ctx, "adcli", d.adcliArgs("testjoin")...)
	exit, ok := errors.AsType[*converge.ExitError](err)
	if !ok {
		return nil, err // nil if the login succeeded
	}

	if m := accountError.FindStringSubmatch(exit.Stderr); m != nil {
		account, message := m[1], m[2]
		switch {
		case strings.Contains(message, "Key table file") && strings.HasSuffix(message, "not found"):
			return &rejection{reason: "the keytab is missing"}, nil
		case strings.HasSuffix(message, "not found in Kerberos database"):
			return &rejection{reason: "the machine account was deleted", account: account}, nil
		case message == "Preauthentication failed" || message == "Password incorrect":
			return &rejection{reason: "the machine account was reset", account: account}, nil
		}
	}
	return nil, d.explain(err)
}

// changeAccount joins or rejoins the domain. The change is reported as what, followed by the
// account name.
func (d *domain) changeAccount(ctx context.Context, what string, do func(ctx context.Context, account string) error) error {
	account, err := d.accountName()
	if err != nil {
		return fmt.Errorf("%s: %w", d.step.Subject, err)
	}

	// An earlier pass has joined already, and a run must not send the password twice.
	if !d.step.Check && d.changedInThisRun() {
		return fmt.Errorf("%s: the join succeeded, but realm list does not show the domain", d.step.Subject)
	}

	return d.step.Change(what+account, func() error {
		if d.user == "" || d.password == "" {
			return fmt.Errorf("%s%s requires the inputs user and password", what, account)
		}
		return do(ctx, account)
	})
}

func (d *domain) join(ctx context.Context, account string) error {
	if err := d.needPrograms("realm", "adcli", "sssd"); err != nil {
		return err
	}

	target := d.name
	if d.server != "" {
		target = d.server
	}
	software := []string{"--server-software=active-directory", "--client-software=sssd", "--membership-software=adcli"}
	found, err := d.realms(ctx, slices.Concat([]string{"discover"}, software, []string{target})...)
	switch {
	case err != nil:
		return err
	case len(found) == 0 || !strings.EqualFold(found[0].domain, d.name):
		return fmt.Errorf("%s is not a controller of this domain", target)
	}
	if err := d.needPackages(ctx, found[0].packages); err != nil {
		return err
	}

	user, err := d.principal(ctx)
	if err != nil {
		return err
	}
	args := append([]string{"join", "--verbose", "--unattended", "--user=" + user}, software...)
	if d.hostName != "" {
		args = append(args, "--computer-name="+account)
	}
	if d.ou != "" {
		args = append(args, "--computer-ou="+d.ou)
	}
	if len(d.dns) > 0 {
		fmt.Fprintln(d.step.Stderr, "dnsIpAddresses is not applied: the host's resolver already finds the domain")
	}
	return d.runWithPassword(ctx, "realm", append(args, target))
}

// rejoin replaces the account and the keytab. Unlike realm leave and realm join, it keeps
// sssd.conf, with its access rules, and the cache, even if it fails.
func (d *domain) rejoin(ctx context.Context, account string) error {
	user, err := d.principal(ctx)
	if err != nil {
		return err
	}
	args := append(d.adcliArgs("join"), "--login-type=user", "--login-user="+user, "--stdin-password", "--computer-name="+account)
	if d.ou != "" {
		args = append(args, "--domain-ou="+d.ou)
	}

	if err := d.runWithPassword(ctx, "adcli", args); err != nil {
		return err
	}
	if d.step.Host.LookPath("systemctl") == "" {
		return nil
	}
	return d.restartSSSD(ctx)
}

func (d *domain) restartSSSD(ctx context.Context) error {
	return d.step.Run(ctx, process.Spec{Args: []string{"systemctl", "restart", "sssd.service"}})
}
