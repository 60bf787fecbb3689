package enrollcmd

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"fleet/node/cli/cmdenv"
	"fleet/node/fleet"
	"fleet/node/operator/enroll"
	"fleet/node/spec/ansibleinventory"
	"fleet/node/spec/nodeset"
	"fleet/node/system/openssh"
)

// A host can be in many groups, so each is a label of its own. The prefix keeps a group from being
// mistaken for a label that a role or a patch baseline uses.
const (
	groupLabelPrefix = "group/"
	groupLabelValue  = "true"
)

// sshFlags maps variables to the flags of ssh. Here and below, synonyms are in the order of their
// precedence in Ansible.
var sshFlags = []struct {
	flag      string
	variables []string
}{
	{"-l", []string{"ansible_ssh_user", "ansible_user"}},
	{"-p", []string{"ansible_ssh_port", "ansible_port"}},
	{"-i", []string{"ansible_ssh_private_key_file", "ansible_private_key_file"}},
}

// sshArgumentLists are the variables that contain parts of an ssh command line.
var sshArgumentLists = []string{"ansible_ssh_args", "ansible_ssh_common_args", "ansible_ssh_extra_args"}

// supportedValues lists the variables for which other values mean that ssh and sudo do not apply.
var supportedValues = []struct {
	variable string
	values   []string
}{
	{"ansible_connection", []string{"ssh", "ansible.builtin.ssh", "smart", "paramiko", "paramiko_ssh"}},
	{"ansible_become_method", []string{"sudo", "ansible.builtin.sudo"}},
}

// inventoryTargets returns the hosts of an inventory that are in the node sets, or all of them if
// there are no sets.
func inventoryTargets(path string, sets []string) ([]enroll.Target, error) {
	hosts, err := ansibleinventory.Load(path)
	if err != nil {
		return nil, err
	}
	var all []enroll.Target
	for _, host := range hosts {
		all = append(all, targetOf(host))
	}
	if len(sets) == 0 {
		return all, nil
	}

	selected := map[string]bool{}
	for _, set := range sets {
		names, err := expandNames(set, all)
		if err != nil {
			return nil, err
		}
		for _, name := range names {
			if !hasTarget(all, name) {
				return nil, cmdenv.Usagef("%s has no host %s", path, name).WithHint("to select a group, write @GROUP")
			}
			selected[name] = true
		}
	}
	return slices.DeleteFunc(all, func(t enroll.Target) bool { return !selected[t.Name] }), nil
}

func hasTarget(targets []enroll.Target, name string) bool {
	return slices.ContainsFunc(targets, func(t enroll.Target) bool { return t.Name == name })
}

// expandNames expands a node set in which @GROUP stands for the targets in an inventory's group.
func expandNames(set string, targets []enroll.Target) ([]string, error) {
	// Inventories allow names that node sets do not, such as db_1.
	if items := strings.Split(set, ","); hasAllTargets(targets, items) {
		slices.Sort(items)
		return slices.Compact(items), nil
	}

	members := func(group string) ([]string, error) { return groupMembers(targets, group) }
	return nodeset.Expand(set, fleet.MaxHosts, nodeset.Fleet{Group: members})
}

func hasAllTargets(targets []enroll.Target, names []string) bool {
	for _, name := range names {
		if !hasTarget(targets, name) {
			return false
		}
	}
	return true
}

func groupMembers(targets []enroll.Target, group string) (names []string, _ error) {
	for _, target := range targets {
		if group == "all" || target.Labels[groupLabelPrefix+group] == groupLabelValue {
			names = append(names, target.Name)
		}
	}
	if len(names) == 0 {
		return nil, cmdenv.Usagef("no host is in the group %s", group)
	}
	return names, nil
}

// targetOf converts a host of an inventory. What is unsupported fails only that host.
func targetOf(host ansibleinventory.Host) enroll.Target {
	target := enroll.Target{Name: host.Name, Labels: map[string]string{}}
	target.SSH, target.Err = destinationOf(host)

	for _, group := range host.Groups {
		key := groupLabelPrefix + group
		if err := fleet.CheckLabel(key, groupLabelValue); err != nil {
			target.Err = fmt.Errorf("the group %s cannot become a label: %w", group, err)
		}
		target.Labels[key] = groupLabelValue
	}

	// A password from a vault or a template cannot be read. If sudo needs it, that error asks for --ask-sudo.
	if password, err := host.Var("ansible_sudo_pass", "ansible_become_pass", "ansible_become_password"); err == nil {
		target.SudoPassword = password
	}
	return target
}

func destinationOf(host ansibleinventory.Host) (openssh.Destination, error) {
	if err := checkSupported(host); err != nil {
		return openssh.Destination{}, err
	}
	address, err := host.Var("ansible_ssh_host", "ansible_host")
	if err != nil {
		return openssh.Destination{}, err
	}
	program, err := host.Var("ansible_ssh_executable")
	if err != nil {
		return openssh.Destination{}, err
	}
	args, err := sshArgsOf(host)
	if err != nil {
		return openssh.Destination{}, err
	}
	return openssh.Destination{Host: cmp.Or(address, host.Name), Args: args, Program: program}, nil
}

func checkSupported(host ansibleinventory.Host) error {
	for _, supported := range supportedValues {
		value, err := host.Var(supported.variable)
		if err != nil {
			return err
		}
		if value != "" && !slices.Contains(supported.values, value) {
			return fleet.Errorf(fleet.Invalid, "%s=%s is not supported", supported.variable, value).
				WithHint("use fleet join on the host, or leave it out with the argument '@all!HOST'")
		}
	}
	return nil
}

func sshArgsOf(host ansibleinventory.Host) (args []string, _ error) {
	for _, mapping := range sshFlags {
		value, err := host.Var(mapping.variables...)
		if err != nil {
			return nil, err
		}
		if value != "" {
			args = append(args, mapping.flag, value)
		}
	}

	for _, variable := range sshArgumentLists {
		line, err := host.Var(variable)
		if err != nil {
			return nil, err
		}
		for _, word := range cmdenv.ShellWords(line) {
			if word != "" {
				args = append(args, word)
			}
		}
	}
	return args, nil
}
