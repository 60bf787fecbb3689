package enrollcmd

import (
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/fleet"
	"fleet/node/operator/access"
	"fleet/node/operator/enroll"
	"fleet/node/spec/nodeset"
	"fleet/node/system/openssh"
)

// sudoPasswordFile is the variable that names a file with the sudo password.
const sudoPasswordFile = "FLEET_SUDO_PASSWORD_FILE"

const maxHostFile = 1 << 20

// readTargets returns the hosts that the command line names, with their labels and ssh options.
func readTargets(env *cmdenv.Env, c *cli.Context) ([]enroll.Target, error) {
	labels, err := readLabels(c)
	if err != nil {
		return nil, err
	}
	sets, err := readDestinations(env, c.Args().Slice())
	if err != nil {
		return nil, err
	}

	var targets []enroll.Target
	if opt.Inventory.IsSet(c) {
		targets, err = inventoryTargets(opt.Inventory.Get(c), sets)
	} else {
		targets, err = namedTargets(sets)
	}
	if err != nil {
		return nil, err
	}
	if len(targets) == 0 {
		return nil, cmdenv.Usagef("no hosts to enroll").WithHint("name them, as in 'web[01-20]', or use --inventory FILE")
	}

	sshOptions := opt.SSHOption.Get(c)
	var sshArgs []string
	for _, option := range sshOptions {
		sshArgs = append(sshArgs, "-o", option)
	}

	// Only the command line can allow a forwarding. An inventory or ssh configuration serves other purposes too.
	forwardAgent := opt.ForwardAgent.Get(c) || enables(sshOptions, "ForwardAgent")
	delegateKerberos := enables(sshOptions, "GSSAPIDelegateCredentials")

	for i := range targets {
		target := &targets[i]
		target.SSH.Args = slices.Concat(sshArgs, target.SSH.Args) // ssh uses the first value of an option
		target.SSH.ForwardAgent = forwardAgent
		target.SSH.DelegateKerberos = delegateKerberos
		maps.Copy(target.Labels, labels)
	}
	return targets, nil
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

func readLabels(c *cli.Context) (map[string]string, error) {
	texts := opt.SetLabel.Get(c)
	for _, text := range texts {
		if !strings.Contains(text, "=") { // ParseLabels would blame --label
			return nil, cmdenv.Usagef("invalid --set-label %q: expected KEY=VALUE", text)
		}
	}
	return access.ParseLabels(texts)
}

// namedTargets expands arguments of the form [USER@]SET. A host that is named twice counts once.
func namedTargets(destinations []string) ([]enroll.Target, error) {
	var targets []enroll.Target
	seen := map[string]bool{}

	for _, destination := range destinations {
		var sshArgs []string
		set := destination
		if at := strings.LastIndexByte(destination, '@'); at > 0 {
			user := destination[:at]
			if strings.ContainsAny(user, ",!&^") {
				return nil, cmdenv.Usagef("%q is ambiguous: give each USER@ its own argument", destination)
			}
			sshArgs = []string{"-l", user}
			set = destination[at+1:]
		}

		names, err := expandHosts(set)
		if err != nil {
			return nil, err
		}
		for _, name := range names {
			if seen[name] {
				continue
			}
			seen[name] = true
			ssh := openssh.Destination{Host: name, Args: sshArgs}
			targets = append(targets, enroll.Target{Name: name, SSH: ssh, Labels: map[string]string{}})
		}
	}
	return targets, nil
}

// readDestinations returns the arguments, with each @./FILE replaced by its lines. Unlike the host
// files of other commands, these can have users and IPv6 addresses.
func readDestinations(env *cmdenv.Env, args []string) (destinations []string, _ error) {
	for _, text := range args {
		path, isReference := strings.CutPrefix(text, "@")
		if isReference && strings.ContainsAny(path, `/\`) {
			content, err := env.ReadInput(path, maxHostFile)
			if err != nil {
				return nil, err
			}
			text = string(content)
		}

		for line := range strings.Lines(text) {
			withoutComment, _, _ := strings.Cut(line, "#")
			if destination := strings.Trim(withoutComment, ", \t\r\n"); destination != "" {
				destinations = append(destinations, destination)
			}
		}
	}

	// An empty file or variable must not select a whole inventory.
	if len(args) > 0 && len(destinations) == 0 {
		return nil, cmdenv.Usagef("the arguments name no host")
	}
	return destinations, nil
}

// expandHosts expands a node set. It also accepts an IPv6 address, which a node set cannot contain.
func expandHosts(set string) ([]string, error) {
	if _, err := netip.ParseAddr(set); err == nil {
		return []string{set}, nil
	}
	return nodeset.Expand(set, fleet.MaxHosts, nodeset.Fleet{})
}

// setSudoPassword gives the operator's password to the targets that have none from an inventory.
func setSudoPassword(env *cmdenv.Env, c *cli.Context, targets []enroll.Target) error {
	password, err := readSudoPassword(env, c)
	if err != nil {
		return err
	}
	for i := range targets {
		if targets[i].SudoPassword == "" {
			targets[i].SudoPassword = string(password)
		}
	}
	return nil
}

func readSudoPassword(env *cmdenv.Env, c *cli.Context) ([]byte, error) {
	if path := env.Getenv(sudoPasswordFile); path != "" {
		return env.ReadPassphrase(sudoPasswordFile, path)
	}
	if !opt.AskSudo.Get(c) {
		return nil, nil
	}

	password, err := env.Secret("sudo password: ")
	if err != nil {
		return nil, cmdenv.Usagef("--ask-sudo: %v", err).
			WithHint("put the password in a file and set %s to its path", sudoPasswordFile)
	}
	return password, nil
}
