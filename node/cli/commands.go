package cli

import (
	"github.com/urfave/cli/v2"

	"fleet/node/cli/accesscmd"
	"fleet/node/cli/bundlecmd"
	"fleet/node/cli/commandcmd"
	"fleet/node/cli/documentcmd"
	"fleet/node/cli/eventcmd"
	"fleet/node/cli/hostcmd"
	"fleet/node/cli/kit"
	"fleet/node/cli/logincmd"
	"fleet/node/cli/nodecmd"
	"fleet/node/cli/packagecmd"
	"fleet/node/cli/patchcmd"
	"fleet/node/cli/querycmd"
	"fleet/node/cli/quorumcmd"
	"fleet/node/cli/runbookcmd"
	"fleet/node/cli/securitycmd"
	"fleet/node/cli/servecmd"
	"fleet/node/cli/sessioncmd"
	"fleet/node/cli/statecmd"
	"fleet/node/cli/windowcmd"
)

// A topCommand is a command or noun directly below "fleet".
type topCommand struct {
	name  string
	build func() *cli.Command
}

// topCommands lists the commands in the order shown in help.
func (e *env) topCommands() []topCommand {
	return []topCommand{
		{"run", commandcmd.On(e.Env).RunCommand},
		{"shell", sessioncmd.On(e.Env).ShellCommand},
		{"exec", sessioncmd.On(e.Env).ExecCommand},
		{"cp", commandcmd.On(e.Env).CpCommand},
		{"reboot", commandcmd.On(e.Env).RebootCommand},
		{"ssh-config", sessioncmd.On(e.Env).SSHConfigCommand},
		{"ssh-proxy", sessioncmd.On(e.Env).SSHProxyCommand},
		{"query", querycmd.On(e.Env).QueryCommand},
		{"compliance", querycmd.On(e.Env).ComplianceCommand},
		{"approve", accesscmd.On(e.Env).ApproveCommand},
		{"deny", accesscmd.On(e.Env).DenyCommand},
		{"status", hostcmd.On(e.Env).StatusCommand},
		{"coverage", eventcmd.On(e.Env).CoverageCommand},
		{"console", servecmd.On(e.Env).ConsoleCommand},
		{"aws", servecmd.On(e.Env).AWSCommand},
		{"apply", interruptible(documentcmd.On(e.Env).ApplyCommand)},
		{"diff", interruptible(documentcmd.On(e.Env).DiffCommand)},
		{"export", interruptible(documentcmd.On(e.Env).ExportFolderCommand)},
		{"import", interruptible(documentcmd.On(e.Env).ImportCommand)},

		{"init", hostcmd.On(e.Env).InitCommand},
		{"join", hostcmd.On(e.Env).JoinCommand},
		{"agent", hostcmd.On(e.Env).AgentCommand},
		{"leave", hostcmd.On(e.Env).LeaveCommand},
		{"doctor", hostcmd.On(e.Env).DoctorCommand},
		{"config", hostcmd.On(e.Env).ConfigCommand},
		{"uninstall", hostcmd.On(e.Env).UninstallCommand},
		{"upgrade", hostcmd.On(e.Env).UpgradeCommand},
		{"debug", hostcmd.On(e.Env).DebugCommand},
		{"dev", hostcmd.On(e.Env).DevCommand},
		{"version", hostcmd.On(e.Env).VersionCommand},

		{"login", logincmd.On(e.Env).LoginCommand},
		{"logout", logincmd.On(e.Env).LogoutCommand},
		{"whoami", logincmd.On(e.Env).WhoamiCommand},
		{"context", logincmd.On(e.Env).ContextCommand},
		{"completion", e.completionCommand},
		{"man", e.manCommand},

		{"node", nodecmd.On(e.Env).NodeCommand},
		{"role", interruptible(accesscmd.On(e.Env).RoleCommand)},
		{"operator", accesscmd.On(e.Env).OperatorCommand},
		{"sso", logincmd.On(e.Env).SSOCommand},
		{"lease", accesscmd.On(e.Env).LeaseCommand},
		{"access", accesscmd.On(e.Env).AccessCommand},
		{"gateway", servecmd.On(e.Env).GatewayCommand},
		{"activation", nodecmd.On(e.Env).ActivationCommand},
		{"quorum", quorumcmd.On(e.Env).QuorumCommand},
		{"gossip-key", quorumcmd.On(e.Env).GossipKeyCommand},
		{"secret-key", quorumcmd.On(e.Env).SecretKeyCommand},
		{"ca", quorumcmd.On(e.Env).CACommand},
		{"root-key", quorumcmd.On(e.Env).RootKeyCommand},
		{"revoke", e.revokeCommand},
		{"command", commandcmd.On(e.Env).CommandCommand},
		{"session", sessioncmd.On(e.Env).SessionCommand},
		{"target", nodecmd.On(e.Env).TargetCommand},
		{"document", interruptible(documentcmd.On(e.Env).DocumentCommand)},
		{"param", documentcmd.On(e.Env).ParamCommand},
		{"freeze", interruptible(windowcmd.On(e.Env).FreezeCommand)},
		{"inventory", querycmd.On(e.Env).InventoryCommand},
		{"rule", interruptible(querycmd.On(e.Env).RuleCommand)},
		{"baseline", interruptible(patchcmd.On(e.Env).BaselineCommand)},
		{"patch", patchcmd.On(e.Env).PatchCommand},
		{"snapshot", interruptible(bundlecmd.On(e.Env).SnapshotCommand)},
		{"bundle", interruptible(bundlecmd.On(e.Env).BundleCommand)},
		{"package", packagecmd.On(e.Env).PackageCommand},
		{"cve", securitycmd.On(e.Env).CVECommand},
		{"hardening", securitycmd.On(e.Env).HardeningCommand},
		{"window", windowcmd.On(e.Env).WindowCommand},
		{"state", statecmd.On(e.Env).StateCommand},
		{"runbook", runbookcmd.On(e.Env).RunbookCommand},
		{"audit", eventcmd.On(e.Env).AuditCommand},
		{"event", eventcmd.On(e.Env).EventCommand},
		{"notify", eventcmd.On(e.Env).NotifyCommand},
		{"warning", eventcmd.On(e.Env).WarningCommand},
		{"backup", quorumcmd.On(e.Env).BackupCommand},
	}
}

func interruptible(build func() *cli.Command) func() *cli.Command {
	return func() *cli.Command { return kit.Interruptible(build()) }
}

// commandTree returns the whole command tree.
func (e *env) commandTree() []*cli.Command {
	return e.buildTree(e.topCommands())
}

// commandsFor returns the part of the tree that a command line needs. Building all of it takes
// about as long as a typical command does.
func (e *env) commandsFor(args []string) []*cli.Command {
	all := e.topCommands()
	for _, top := range all {
		if len(args) > 0 && args[0] == top.name {
			return e.buildTree([]topCommand{top})
		}
	}

	// The line starts with a flag, an alias or a mistake.
	return e.buildTree(all)
}

func (e *env) buildTree(tops []topCommand) []*cli.Command {
	e.OfferCommon()

	var tree []*cli.Command
	for _, top := range tops {
		tree = append(tree, top.build())
	}
	return e.withStandingWork("", tree)
}
