package enrollcmd

import (
	"net"
	"net/netip"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/fleet"
	"fleet/node/operator/access"
	"fleet/node/operator/enroll"
	"fleet/node/spec/nodeset"
	"fleet/node/system/openssh"
)

const maxHostFile = 1 << 20

// readTargets returns the hosts that the command line names.
func readTargets(env *cmdenv.Env, c *cli.Context) ([]enroll.Target, error) {
	sets, err := readDestinations(env, c.Args().Slice())
	if err != nil {
		return nil, err
	}
	if opt.Inventory.IsSet(c) {
		return inventoryTargets(opt.Inventory.Get(c), sets)
	}
	return namedTargets(sets)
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

	names, err := nodeset.Expand(set, fleet.MaxHosts, nodeset.Fleet{})
	if err == nil {
		return names, nil
	}
	if advice := enroll.FileAdvice(set); advice != "" {
		return nil, cmdenv.Usagef("%s is not a host name", set).WithHint("%s", advice)
	}
	if host, port, splitErr := net.SplitHostPort(set); splitErr == nil {
		return nil, cmdenv.Usagef("%s: a destination has no port", set).WithHint("write it as: %s --ssh-option Port=%s", host, port)
	}
	return nil, err
}
