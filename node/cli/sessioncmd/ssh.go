package sessioncmd

import (
	"context"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator/sessions"
	"fleet/node/operator/targets"
)

// SSHConfigCommand returns "fleet ssh-config".
func SSHConfigCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "ssh-config", Category: cmdenv.CategoryDaily, Usage: "print an SSH configuration for ssh, scp, sftp, rsync and Ansible",
		Description: `Prints lines for ~/.ssh/config that let any tool that uses ssh connect to HOST.FLEET.
Hosts need no SSH server or authorized keys. ssh uses the first value that it finds for
each setting, so the command warns if your ~/.ssh/config overrides these lines.

To use another context, such as approved access, set FLEET_CONTEXT when you run ssh. Or
add its own lines with --context: for ROLE@FLEET, they connect to HOST.FLEET_ROLE.

Examples:
  fleet ssh-config >> ~/.ssh/config
  ssh web1.acme
  rsync -a site/ web1.acme:/srv/site/
  FLEET_CONTEXT=db-admin@acme scp dump.sql db1.acme:
  ansible all -i web1.acme,web2.acme -m setup` + cmdenv.RequestExits,
		Flags: cmdenv.Flags([]cli.Flag{
			opt.User.Default("root").Define("log in as the user `NAME` unless another is given (default: your personal account if a role gives one, or root)", "u"),
		}, cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
	}, cmdenv.NoArgs, sshConfig)
}

// SSHProxyCommand returns "fleet ssh-proxy".
func SSHProxyCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "ssh-proxy", Category: cmdenv.CategoryDaily, Hidden: true, Usage: "connect ssh to a host, as its ProxyCommand", ArgsUsage: "[USER@]HOST",
		Description: `Connects stdin and stdout to the SSH server in the host's agent, after saving that
server's host key for ssh to verify. See "fleet ssh-config".

Examples:
  fleet ssh-proxy root@web1.acme
  ssh -o ProxyCommand="fleet ssh-proxy %r@%h" web1.acme

Exit codes: 0 session ended, 255 connection failed, 64 usage error`,
		Flags: cmdenv.Flags(sessionFlags(), cmdenv.ClientFlags()),
	}, cmdenv.OneArg, sshProxy)
}

// KnownHosts returns the path of fleet's known_hosts file. The leading dot keeps it from being
// listed as a context.
func KnownHosts(env *cmdenv.Env) (string, error) {
	dir := env.CredentialDir()
	if dir == "" {
		return "", fleet.Errorf(fleet.Invalid, "cannot store SSH host keys: no home directory").WithHint("set HOME or XDG_CONFIG_HOME")
	}
	return filepath.Join(dir, ".known_hosts"), nil
}

func sshConfig(env *cmdenv.Env, c *cli.Context) error {
	known, err := KnownHosts(env)
	if err != nil {
		return err
	}
	program, err := env.Program()
	if err != nil {
		return err
	}
	which, err := env.Choose(c)
	if err != nil {
		return env.NameFleet(c, err)
	}
	cred, err := which.Load()
	if err != nil {
		return env.NameFleet(c, err)
	}

	domain, err := sshDomain(env, which, cred.Name)
	if err != nil {
		return err
	}
	command, err := proxyCommandLine(env, c, program, which.Path)
	if err != nil {
		return err
	}

	var guard string
	if domain == cred.Name && followsEnvironment(env, which.Path) {
		guard = sharingGuard(cred.Name)
	}

	user := opt.User.Get(c)
	if !opt.User.IsSet(c) && hasPersonalAccount(env, c, cred) {
		user = fleet.Personal
	}

	// The first line is empty, in case the output is appended to a file without a final newline.
	// GlobalKnownHostsFile applies even if an earlier "Host *" sets UserKnownHostsFile. ssh
	// expands % tokens only in the latter.
	section := fmt.Sprintf(`
# The hosts of %[6]s, for ssh and all that uses it: ssh HOST.%[1]s
%[7]sHost *.%[1]s
    ProxyCommand %[2]s %%r@%%h
    User %[3]s
    UserKnownHostsFile "%[4]s"
    GlobalKnownHostsFile "%[5]s"
    StrictHostKeyChecking yes
    Ciphers aes128-gcm@openssh.com
    ForwardAgent no
    ForwardX11 no
    ServerAliveInterval 30
`, domain, command, user, escapeSSHTokens(known), known, cred.Name, guard)
	fmt.Fprint(env.Out, section)

	// Check after printing, because the output may go to a file that the configuration includes.
	warnOfOverrides(c.Context, env, section, domain)
	return nil
}

// proxyCommandLine returns the shell command with which ssh starts "fleet ssh-proxy", without the host.
func proxyCommandLine(env *cmdenv.Env, c *cli.Context, program, credentialFile string) (string, error) {
	words := []string{program, "ssh-proxy"}
	if credentialFile == "" {
		env.Say("note: the credential is not in a file, so set FLEET_CREDENTIAL wherever you run ssh")
	} else if absolute, err := filepath.Abs(credentialFile); err == nil { // otherwise ssh-proxy uses its default
		words = append(words, "--credential", absolute)
	}

	addresses, err := env.Addresses(c)
	if err != nil {
		return "", err
	}
	for _, address := range addresses {
		words = append(words, "--connect", address)
	}

	// ssh expands its tokens, and then passes the line to a shell.
	for i, word := range words {
		words[i] = cmdenv.ShellWord(escapeSSHTokens(word))
	}
	return strings.Join(words, " "), nil
}

// escapeSSHTokens keeps ssh from expanding tokens such as %h in text.
func escapeSSHTokens(text string) string { return strings.ReplaceAll(text, "%", "%%") }

// hasPersonalAccount reports whether a role gives the caller their own account. ssh-config also works
// offline and without a passphrase, so the answer is false if the fleet cannot be asked at once.
func hasPersonalAccount(env *cmdenv.Env, c *cli.Context, cred identity.Credential) bool {
	if cred.Key.Locked() { // it is encrypted, or in ssh-agent
		return false
	}

	ctx, cancel := context.WithTimeout(c.Context, 3*time.Second)
	defer cancel()
	brief := *c
	brief.Context = ctx
	api, err := env.Connect(&brief)
	if err != nil {
		return false
	}
	defer api.Close()

	access, err := targets.AccessOf(ctx, api)
	return err == nil && access.HasPersonal()
}

// warnOfOverrides warns if the user's SSH configuration takes precedence over section.
func warnOfOverrides(ctx context.Context, env *cmdenv.Env, section, domain string) {
	file := filepath.Join(env.Home, ".ssh", "config")
	overrides, err := sshOverrides(ctx, file, section, "host."+domain)
	if err != nil {
		env.Notes([]string{fmt.Sprintf("cannot check whether %s overrides these settings: %s", file, err)})
		return
	}

	if len(overrides) > 0 {
		env.WarningLines([]fleet.Warning{{
			Message: fmt.Sprintf("earlier lines in %s override fleet's settings: %s", file, strings.Join(overrides, ", ")),
			Remedy:  fmt.Sprintf(`ssh uses the first value that it finds: put the new lines for *.%s above those lines`, domain),
		}})
	}
}

func sshProxy(env *cmdenv.Env, c *cli.Context) error {
	typed, o, err := sessionOptions(env, c)
	if err != nil {
		return err
	}
	if err := proxy(env, c, typed, o); err != nil {
		env.Fail(err)
		return cmdenv.ExitError(cmdenv.ExitSession)
	}
	return nil
}

// proxy opens a session to host, the name that ssh was given, and relays it over stdin and stdout.
func proxy(env *cmdenv.Env, c *cli.Context, host string, o sessions.Options) error {
	known, err := KnownHosts(env)
	if err != nil {
		return err
	}

	qualified, err := selectProxyContext(env, c, host)
	if err != nil {
		return err
	}

	o.Qualified = true
	o.OtherClient = true
	session, err := openSession(env, c, qualified, o)
	if err != nil {
		return err
	}
	defer session.Conn.Close() //nolint:errcheck // the session is over

	// ssh verifies the host key during its handshake, so store the key before relaying anything.
	if err := session.KeepHostKey(known, host); err != nil {
		return fmt.Errorf("cannot store the SSH host key: %w", err)
	}

	stop := context.AfterFunc(c.Context, func() { _ = session.Conn.Close() })
	defer stop()

	// Stdin ends when ssh exits. Closing the connection then ends the copy to stdout too.
	// A pipe read cannot be interrupted, so this goroutine may run until the process exits.
	sshExited := make(chan struct{})
	go func() {
		if _, err := io.Copy(session.Conn, env.In); err == nil {
			close(sshExited)
		}
		_ = session.Conn.Close() // it may be closed already
	}()
	_, _ = io.Copy(env.Out, session.Conn) // ssh itself reports an unclean disconnect

	// If ssh does not close its end promptly, it was the host that hung up.
	select {
	case <-sshExited:
	case <-c.Context.Done():
	case <-time.After(200 * time.Millisecond):
		explainHangup(env, c)
	}
	return nil
}

// explainHangup tells the user if the host disconnected because their access has ended. The host
// sends that reason over an SSH channel, but "ssh -N" opens none. So this tests whether the fleet
// still accepts the credential.
func explainHangup(env *cmdenv.Env, c *cli.Context) {
	var cancel context.CancelFunc
	c.Context, cancel = context.WithTimeout(c.Context, 3*time.Second)
	defer cancel()

	if api, err := env.Connect(c); err == nil {
		api.Close()
	} else if fleet.KindOf(err) == fleet.Unauthenticated {
		fmt.Fprintf(env.Err, "fleet: your access has ended: %s\r\n", display.EscapeCell(err.Error()))
	}
}
