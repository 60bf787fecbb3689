package enrollcmd

import (
	"cmp"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/flagdef"
	"fleet/node/operator/enroll"
)

// The variables that name files with passwords.
const (
	sshPasswordFile  = "FLEET_SSH_PASSWORD_FILE"
	sudoPasswordFile = "FLEET_SUDO_PASSWORD_FILE"
)

// logins has what the command line says about logging in to every host.
type logins struct {
	sshArgs                        []string
	forwardAgent, delegateKerberos bool

	sshPassword, sudoPassword string
	askpass                   string // this binary
}

func readLogins(env *cmdenv.Env, c *cli.Context, program string) (_ *logins, err error) {
	l := &logins{askpass: program}
	sshOptions := opt.SSHOption.Get(c)
	for _, option := range sshOptions {
		l.sshArgs = append(l.sshArgs, "-o", option)
	}

	// Only the command line can allow a forwarding. An inventory or ssh configuration serves other purposes too.
	l.forwardAgent = opt.ForwardAgent.Get(c) || enables(sshOptions, "ForwardAgent")
	l.delegateKerberos = enables(sshOptions, "GSSAPIDelegateCredentials")

	l.sshPassword, err = readPassword(env, c, opt.AskPass, sshPasswordFile, "ssh password: ")
	if err != nil {
		return nil, err
	}
	if l.sshPassword == "" || !opt.AskSudo.Get(c) {
		l.sudoPassword, err = readPassword(env, c, opt.AskSudo, sudoPasswordFile, "sudo password: ")
		return l, err
	}

	l.sudoPassword, err = readPassword(env, c, opt.AskSudo, sudoPasswordFile, "sudo password (Enter for the ssh password): ")
	l.sudoPassword = cmp.Or(l.sudoPassword, l.sshPassword)
	return l, err
}

// readPassword reads the file that a variable names, or else prompts if the flag is set.
func readPassword(env *cmdenv.Env, c *cli.Context, flag flagdef.Bool, variable, prompt string) (string, error) {
	if path := env.Getenv(variable); path != "" {
		password, err := env.ReadPassphrase(variable, path)
		return string(password), err
	}
	if !flag.Get(c) {
		return "", nil
	}

	password, err := env.Secret(prompt)
	if err != nil {
		return "", cmdenv.Usagef("--%s: %v", flag.Name, err).WithHint("put the password in a file and set %s to its path", variable)
	}
	return string(password), nil
}

// apply completes a target. The passwords of an inventory take precedence, but its ssh options do not.
func (l *logins) apply(target *enroll.Target) {
	target.SSH.Args = slices.Concat(l.sshArgs, target.SSH.Args) // ssh uses the first value of an option
	target.SSH.ForwardAgent = l.forwardAgent
	target.SSH.DelegateKerberos = l.delegateKerberos

	target.SSH.Password.Text = cmp.Or(target.SSH.Password.Text, l.sshPassword)
	target.SSH.Password.Askpass = l.askpass
	target.SudoPassword = cmp.Or(target.SudoPassword, l.sudoPassword)
}

// enables reports whether ssh options, each NAME=VALUE or NAME VALUE, turn a setting on. Besides yes,
// the value can be the path of an agent's socket.
func enables(sshOptions []string, name string) bool {
	isSeparator := func(r rune) bool { return strings.ContainsRune("= \t\"'", r) }
	for _, option := range sshOptions {
		words := strings.FieldsFunc(strings.ToLower(option), isSeparator)
		if len(words) > 1 && strings.EqualFold(words[0], name) {
			return words[1] != "no" && words[1] != "false"
		}
	}
	return false
}
