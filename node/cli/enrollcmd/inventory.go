package enrollcmd

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/cli/cmdenv"
	"fleet/node/fleet"
	"fleet/node/operator/enroll"
	"fleet/node/operator/targets"
	"fleet/node/spec/ansibleinventory"
	"fleet/node/spec/nodeset"
	"fleet/node/system/openssh"
)

const (
	groupLabelPrefix = targets.GroupLabelPrefix
	groupLabelValue  = targets.GroupLabelValue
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
	if len(sets) > 0 {
		hosts, err = selectHosts(path, hosts, sets)
		if err != nil {
			return nil, err
		}
	}

	// A target takes far more memory than a host, which shares its values with the others.
	if err := enroll.CheckHostCount(len(hosts)); err != nil {
		return nil, err
	}
	var targets []enroll.Target
	labels := groupLabels{}
	for _, host := range hosts {
		target := targetOf(host, labels)
		target.Inventory = filepath.Base(path)
		targets = append(targets, target)
	}
	return targets, nil
}

func selectHosts(path string, hosts []ansibleinventory.Host, sets []string) ([]ansibleinventory.Host, error) {
	known := hostGroups{}
	for _, host := range hosts {
		known[host.Name] = host.Groups
	}

	selected := map[string]bool{}
	for _, set := range sets {
		names, err := known.expand(set)
		if err != nil {
			return nil, err
		}
		for _, name := range names {
			if !known.has(name) {
				return nil, cmdenv.Usagef("%s has no host %s", path, name).WithHint("to select a group, write @GROUP")
			}
			selected[name] = true
		}
	}
	return slices.DeleteFunc(hosts, func(h ansibleinventory.Host) bool { return !selected[h.Name] }), nil
}

// hostGroups has the groups of each host, by its name.
type hostGroups map[string][]string

func groupsOfTargets(targets []enroll.Target) hostGroups {
	known := hostGroups{}
	for _, target := range targets {
		var groups []string
		for key, value := range target.Labels {
			if group, ok := strings.CutPrefix(key, groupLabelPrefix); ok && value == groupLabelValue {
				groups = append(groups, group)
			}
		}
		known[target.Name] = groups
	}
	return known
}

func (g hostGroups) has(name string) bool {
	_, found := g[name]
	return found
}

func (g hostGroups) hasAll(names []string) bool {
	for _, name := range names {
		if !g.has(name) {
			return false
		}
	}
	return true
}

// expand expands a node set in which @GROUP stands for the hosts in a group.
func (g hostGroups) expand(set string) ([]string, error) {
	// Inventories allow names that node sets do not, such as db_1.
	if items := strings.Split(set, ","); g.hasAll(items) {
		slices.Sort(items)
		return slices.Compact(items), nil
	}
	return nodeset.Expand(set, fleet.MaxHosts, nodeset.Fleet{Group: g.members})
}

func (g hostGroups) members(group string) (names []string, _ error) {
	for name, groups := range g {
		if group == "all" || slices.Contains(groups, group) {
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		return nil, cmdenv.Usagef("no host is in the group %s", group)
	}
	return names, nil
}

// groupLabels has the label of each group, so that its hosts share one key.
type groupLabels map[string]groupLabel

type groupLabel struct {
	key string
	err error // why the key is invalid
}

func (l groupLabels) of(group string) groupLabel {
	label, known := l[group]
	if known {
		return label
	}

	label.key = groupLabelPrefix + group
	if err := fleet.CheckLabel(label.key, groupLabelValue); err != nil {
		label.err = fmt.Errorf("the group %s cannot become a label: %w", group, err)
	}
	l[group] = label
	return label
}

// targetOf converts a host of an inventory. What is unsupported fails only that host.
func targetOf(host ansibleinventory.Host, labels groupLabels) enroll.Target {
	target := enroll.Target{Name: host.Name, Labels: map[string]string{}}
	target.SSH, target.Err = destinationOf(host)

	for _, group := range host.Groups {
		label := labels.of(group)
		if label.err != nil {
			target.Err = label.err
		}
		target.Labels[label.key] = groupLabelValue
		target.Groups = append(target.Groups, label.key)
	}

	// A password from a vault or a template cannot be read. If it is needed, that error names the flag.
	if password, err := host.Var("ansible_ssh_password", "ansible_ssh_pass", "ansible_password"); err == nil {
		target.SSH.Password.Text = password
	}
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
