package run

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"time"

	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/operator"
	"fleet/node/operator/targets"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/nodeset"
)

// Defaults of Reboot.
const (
	RebootConcurrency = "10%"
	RebootMaxErrors   = "0"

	defaultRebootTimeout = 30 * time.Minute
)

// RebootScripts are the lines of the scripts that surround a reboot, as they do a patch installation.
// Any of them can be empty.
type RebootScripts struct{ Before, After, Health []string }

// Reboot returns a command that reboots hosts, and succeeds on each when it is back. The leader
// orders the hosts as it does for patching. A timeout of 0 is 30 minutes. Bind it with BindReboot.
func Reboot(timeout time.Duration, o Options) (*Command, error) {
	return RebootWithScripts(timeout, RebootScripts{}, o)
}

// RebootWithScripts is like Reboot, but runs scripts around the reboot.
func RebootWithScripts(timeout time.Duration, scripts RebootScripts, o Options) (*Command, error) {
	o.Concurrency = cmp.Or(o.Concurrency, RebootConcurrency)
	o.MaxErrors = cmp.Or(o.MaxErrors, RebootMaxErrors)
	parameters := map[string][]string{"executionTimeout": Seconds(cmp.Or(timeout, defaultRebootTimeout))}

	name := document.Reboot
	for parameter, lines := range map[string][]string{"Before": scripts.Before, "After": scripts.After, "Health": scripts.Health} {
		if len(lines) > 0 {
			name = document.DrainAndReboot
			parameters[parameter] = lines
		}
	}
	return BuiltIn(name, parameters, o)
}

// RebootTimeout returns the timeout of a reboot command with these parameters.
func RebootTimeout(parameters map[string][]string) time.Duration {
	for _, text := range parameters["executionTimeout"] {
		if seconds, err := strconv.Atoi(text); err == nil {
			return time.Duration(seconds) * time.Second
		}
	}
	return defaultRebootTimeout
}

// BindReboot is Bind for a command from Reboot. It also warns about hosts that are down already.
func (c *Command) BindReboot(ctx context.Context, api *client.Client, hosts *targets.Selection) ([]string, error) {
	// Without rate control, a host could wait for its turn only until its delivery timeout.
	commandbuild.TakeTurns(&c.request, len(hosts.Nodes))
	notes, err := c.Bind(ctx, api, hosts)
	if err != nil {
		return notes, err
	}

	asked := api.Time()
	all, err := targets.Describe(ctx, api, fleet.DescribeNodesRequest{})
	if err != nil {
		return append(notes, "cannot check whether other cluster members are online: "+err.Error()), nil
	}
	return append(notes, rebootWarnings(targets.NamesByID(hosts.Nodes), all, asked)...), nil
}

// rebootWarnings describes the selected hosts on untested platforms, a selected only voter, and the offline hosts that
// share the quorum or a cluster with a selected one. all is the node list at the time asked.
//
// A cluster is a group of redundant hosts with the same fleet.ClusterLabel. Rebooting one member
// while another is offline can take their service down.
func rebootWarnings(selected map[fleet.NodeID]string, all []fleet.NodeView, asked time.Time) []string {
	rebootsVoter := false
	voters := 0
	affected := map[string]bool{} // clusters with a selected member
	for _, n := range all {
		if n.Role == fleet.RoleNameVoter {
			voters++
		}
		if _, ok := selected[n.InstanceId]; ok {
			if cluster := n.Labels[fleet.ClusterLabel]; cluster != "" {
				affected[cluster] = true
			}
			rebootsVoter = rebootsVoter || n.Role == fleet.RoleNameVoter
		}
	}

	hosts := map[string][]string{} // by warning
	warn := func(n fleet.NodeView, text string) { hosts[text] = append(hosts[text], n.Name) }
	for _, n := range all {
		isLinux := n.Platform == ""
		if _, ok := selected[n.InstanceId]; ok && !isLinux {
			warn(n, "rebooting has never been tested on "+n.Platform+"; try a spare host first")
		}
		if rebootsVoter && voters == 1 && n.Role == fleet.RoleNameVoter {
			warn(n, "the only voter; the fleet accepts no commands until it is back")
		}
		if n.PingStatus == fleet.PingOnline && !targets.MissedHeartbeat(n, asked) {
			continue
		}

		if rebootsVoter && n.Role == fleet.RoleNameVoter {
			warn(n, "offline; a voter reboots only while all other voters are online")
		}
		if cluster := n.Labels[fleet.ClusterLabel]; affected[cluster] {
			warn(n, "offline; the rest of cluster "+cluster+" waits for it, unless "+fleet.MaxDownLabel+" allows more")
		}
	}
	return formatHostsByReason(hosts)
}

// A RebootKind is how a command reboots its hosts.
type RebootKind int

// The values of RebootKind.
const (
	NoReboot       RebootKind = iota // none that is evident
	ScriptedReboot                   // its script calls a program such as reboot, which interrupts the command
	ManagedReboot                    // see Reboot
)

// rebootCall matches the usual commands that reboot, such as "sudo -n /sbin/reboot", but not "echo reboot".
var rebootCall = lazyregexp.New(`(?i)^` + wrapperPrograms + programDirectory + rebootProgram + `($| )`)

// The parts of rebootCall.
const (
	wrapperPrograms  = `((sudo|nohup|exec) +(-\S+ +)*)*` // each with its options
	programDirectory = `(/[\w/]*/)?`

	rebootProgram = `(reboot` +
		`|systemctl +(-\S+ +)*reboot` + // systemctl --force reboot
		`|shutdown(\.exe)? +(\S+ +)*(-r|--reboot|/r)` + // shutdown /t 0 /r
		`|(tel)?init +6` +
		`|Restart-Computer)`
)

// RebootOf classifies a command by its document and parameters.
func RebootOf(documentName string, parameters map[string][]string) RebootKind {
	switch {
	case document.Reboots(documentName):
		return ManagedReboot
	case calls(parameters, rebootCall.MatchString):
		return ScriptedReboot
	}
	return NoReboot
}

// RebootKind classifies a bound command.
func (c *Command) RebootKind() RebootKind {
	return RebootOf(c.request.DocumentName, c.request.Parameters)
}

// checkRebootOfVoters refuses a script that reboots so many voters that the fleet loses its quorum
// while other hosts have the command. Rate control does not help, because reboot returns at once.
func (c *Command) checkRebootOfVoters(ctx context.Context, api *client.Client) error {
	if c.asSSM || len(c.Nodes) < 2 || c.RebootKind() != ScriptedReboot {
		return nil
	}
	all, err := targets.Describe(ctx, api, fleet.DescribeNodesRequest{})
	if err != nil {
		return err
	}

	selected := targets.NamesByID(c.Nodes)
	var rebooted []string
	voters := 0
	for _, n := range all {
		if n.Role != fleet.RoleNameVoter {
			continue
		}
		voters++
		if name, ok := selected[n.InstanceId]; ok {
			rebooted = append(rebooted, name)
		}
	}
	if len(rebooted) == 0 || voters-len(rebooted) > voters/2 {
		return nil
	}

	names := nodeset.Fold(rebooted)
	return operator.Usagef("the command would reboot too many voters at once (%s), and the fleet would lose its quorum", names).
		WithHint("use fleet reboot, which takes one voter at a time and waits for it; or leave them out with --exclude %s", Quote(names))
}

// Exit codes of a shell that was ended by a shutdown.
const (
	exitSIGHUP  = 129
	exitSIGKILL = 137
	exitSIGTERM = 143
)

// remedy returns the advice for a host on which a rebooting command did not succeed, or "" if the
// usual advice in remedies applies. That is often to rerun the command, which would reboot the host
// again. As in remedies, the caller replaces NODE and %s.
func (k RebootKind) remedy(state string, exitCode int) string {
	wentDown := state == "Interrupted" || state == lostContact

	// The state withoutExit also covers a command that has an exit code, but wrote no output.
	killed := state == withoutExit && slices.Contains([]int{exitSIGHUP, exitSIGKILL, exitSIGTERM}, exitCode)

	switch {
	case k == ScriptedReboot && (wentDown || killed):
		return "the command probably rebooted the host; check with: fleet run NODE -- uptime; next time, use: fleet reboot NODE"
	case k != ManagedReboot:
		return ""
	case wentDown:
		return "the host did not confirm its reboot in time; check its console, and: fleet node show NODE"
	case state == "ExecutionTimedOut":
		return "the host did not finish booting; see what it waits for: fleet run NODE -- systemctl list-jobs"
	case state == "Failed":
		return "see the output above, or run: fleet command output %s"
	case state == "Terminated":
		return "not rebooted because too many other hosts failed; fix the cause, then select these hosts with fleet reboot"
	}
	return ""
}
