package domainjoin

// aws:domainJoin on Windows.

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"syscall"

	"fleet/node/feature/resource/converge"
	"fleet/node/lib/sleep"
)

// NetSetup is the domain API of Windows. Its result codes are of the type syscall.Errno.
type NetSetup interface {
	// Membership returns the DNS name of the host's domain; "" in a workgroup.
	Membership() (domain string, controller bool, err error)
	Join(domain, ou, user, password string) error
	Verify(domain string) error // tests the secure channel
}

const (
	errNoLogonServers syscall.Errno = 1311
	errLogonFailure   syscall.Errno = 1326
	errNoSuchDomain   syscall.Errno = 1355
	errNoTrustAccount syscall.Errno = 1787
	errAccessDenied   syscall.Errno = 5
)

// explainNetSetup adds the code and its likely cause to a message in the system's language.
func explainNetSetup(err error) error {
	code, ok := errors.AsType[syscall.Errno](err)
	if !ok {
		return err
	}

	cause := `see C:\Windows\debug\NetSetup.log`
	switch code {
	case errAccessDenied:
		cause = "the user lacks permission to create or reset the machine account"
	case errNoLogonServers, errNoSuchDomain:
		cause = noController
	case errLogonFailure:
		cause = "wrong user or password for the join account"
	}
	return fmt.Errorf("%s (error %d: %w)", cause, uint32(code), err)
}

func (d *domain) ensureWindowsMember(ctx context.Context, api NetSetup) error {
	d.step.Subject = "domain " + d.name
	release, err := converge.Lock(ctx, "domain") // concurrent joins can leave the host inconsistent
	if err != nil {
		return err
	}
	defer release()

	current, controller, err := api.Membership()
	switch {
	case err != nil:
		return fmt.Errorf("%s: read the host's membership: %w", d.step.Subject, err)
	case current == "" && writtenForAWS(d.step):
		return errors.New(string(noCredentials))
	case current == "":
		return d.joinWindows(ctx, api)
	case !strings.EqualFold(strings.TrimSuffix(current, "."), d.name):
		return fmt.Errorf("%s: the host is a member of %s; to move it, run Remove-Computer first", d.step.Subject, current)
	case controller: // it needs no secure channel to itself
		return nil
	}

	// After the reboot, Netlogon may still be starting and the account may not have replicated.
	err = api.Verify(d.name)
	for try := 1; err != nil && try < replicationTries && sleep.For(ctx, d.action.ReplicationWait); try++ {
		err = api.Verify(d.name)
	}
	switch {
	case errors.Is(err, errAccessDenied), errors.Is(err, errNoTrustAccount):
		return fmt.Errorf("%s: the domain rejects the machine account; run Test-ComputerSecureChannel -Repair, or leave the domain to join again (%w)", d.step.Subject, err)
	case err != nil:
		return fmt.Errorf("%s: cannot verify the machine account: %w", d.step.Subject, explainNetSetup(err))
	}
	return nil
}

func (d *domain) joinWindows(ctx context.Context, api NetSetup) error {
	host, err := d.action.HostName()
	if err != nil {
		return err
	}
	host, _, _ = strings.Cut(host, ".")
	wanted, _, _ := strings.Cut(d.hostName, ".")
	switch {
	case wanted != "" && !strings.EqualFold(wanted, host):
		return fmt.Errorf("input hostName: a Windows host joins under its own name, %s, and fleet does not rename it", host)
	case len(host) > maxAccountName: // Windows would cut it, perhaps to the name of another host
		return fmt.Errorf("the name %.64q exceeds Active Directory's limit of %d characters: rename the host", host, maxAccountName)
	}

	target := d.name
	if d.server != "" {
		target += `\` + d.server
	}
	user := d.user
	if !strings.ContainsAny(user, `@\`) {
		user += "@" + d.name
	}

	err = d.changeAccount(ctx, "join as ", func(ctx context.Context, _ string) error {
		password, err := d.openPassword(ctx)
		if err != nil {
			return err
		}
		if len(d.dns) > 0 {
			fmt.Fprintln(d.step.Stderr, "dnsIpAddresses is not applied: the host's resolver must find the domain")
		}
		return explainNetSetup(api.Join(target, d.ou, user, password))
	})
	switch {
	case err != nil:
		return err
	case d.step.Check:
		return d.step.Change("reboot", nil)
	}
	return converge.ErrReboot
}
