package cli

import (
	"github.com/urfave/cli/v2"

	"fleet/node/cli/accesscmd"
	"fleet/node/cli/agentcmd"
	"fleet/node/cli/bundlecmd"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/commandcmd"
	"fleet/node/cli/documentcmd"
	"fleet/node/cli/enrollcmd"
	"fleet/node/cli/eventcmd"
	"fleet/node/cli/logincmd"
	"fleet/node/cli/nodecmd"
	"fleet/node/cli/packagecmd"
	"fleet/node/cli/patchcmd"
	"fleet/node/cli/querycmd"
	"fleet/node/cli/quorumcmd"
	"fleet/node/cli/runbookcmd"
	"fleet/node/cli/servecmd"
	"fleet/node/cli/sessioncmd"
	"fleet/node/cli/statecmd"
	"fleet/node/cli/vulncmd"
	"fleet/node/cli/windowcmd"
)

// A topCommand is a command or noun directly below "fleet".
type topCommand struct {
	name  string
	build func(*cmdenv.Env) *cli.Command
}

// topCommands lists the commands in the order shown in help.
func topCommands() []topCommand {
	return []topCommand{
		{"run", commandcmd.RunCommand},
		{"shell", sessioncmd.ShellCommand},
		{"exec", sessioncmd.ExecCommand},
		{"cp", commandcmd.CpCommand},
		{"reboot", commandcmd.RebootCommand},
		{"ssh-config", sessioncmd.SSHConfigCommand},
		{"ssh-proxy", sessioncmd.SSHProxyCommand},
		{"query", querycmd.QueryCommand},
		{"compliance", querycmd.ComplianceCommand},
		{"approve", accesscmd.ApproveCommand},
		{"deny", accesscmd.DenyCommand},
		{"status", agentcmd.StatusCommand},
		{"coverage", eventcmd.CoverageCommand},
		{"console", servecmd.ConsoleCommand},
		{"aws", servecmd.AWSCommand},
		{"apply", interruptible(documentcmd.ApplyCommand)},
		{"diff", interruptible(documentcmd.DiffCommand)},
		{"export", interruptible(documentcmd.ExportFolderCommand)},
		{"import", interruptible(documentcmd.ImportCommand)},

		{"enroll", enrollcmd.EnrollCommand},
		{"unenroll", enrollcmd.UnenrollCommand},
		{"init", agentcmd.InitCommand},
		{"join", agentcmd.JoinCommand},
		{"agent", agentcmd.AgentCommand},
		{"leave", agentcmd.LeaveCommand},
		{"doctor", agentcmd.DoctorCommand},
		{"config", agentcmd.ConfigCommand},
		{"uninstall", agentcmd.UninstallCommand},
		{"upgrade", agentcmd.UpgradeCommand},
		{"debug", agentcmd.DebugCommand},
		{"dev", agentcmd.DevCommand},
		{"version", agentcmd.VersionCommand},

		{"login", logincmd.LoginCommand},
		{"logout", logincmd.LogoutCommand},
		{"whoami", logincmd.WhoamiCommand},
		{"context", logincmd.ContextCommand},
		{"completion", completionCommand},
		{"man", manCommand},

		{"node", nodecmd.NodeCommand},
		{"role", interruptible(accesscmd.RoleCommand)},
		{"operator", accesscmd.OperatorCommand},
		{"sso", logincmd.SSOCommand},
		{"lease", accesscmd.LeaseCommand},
		{"access", accesscmd.AccessCommand},
		{"gateway", servecmd.GatewayCommand},
		{"activation", nodecmd.ActivationCommand},
		{"quorum", quorumcmd.QuorumCommand},
		{"gossip-key", quorumcmd.GossipKeyCommand},
		{"secret-key", quorumcmd.SecretKeyCommand},
		{"ca", quorumcmd.CACommand},
		{"root-key", quorumcmd.RootKeyCommand},
		{"revoke", revokeCommand},
		{"command", commandcmd.CommandCommand},
		{"session", sessioncmd.SessionCommand},
		{"target", nodecmd.TargetCommand},
		{"document", interruptible(documentcmd.DocumentCommand)},
		{"param", documentcmd.ParamCommand},
		{"freeze", interruptible(windowcmd.FreezeCommand)},
		{"inventory", querycmd.InventoryCommand},
		{"rule", interruptible(querycmd.RuleCommand)},
		{"baseline", interruptible(patchcmd.BaselineCommand)},
		{"patch", patchcmd.PatchCommand},
		{"snapshot", interruptible(bundlecmd.SnapshotCommand)},
		{"bundle", interruptible(bundlecmd.BundleCommand)},
		{"package", packagecmd.PackageCommand},
		{"cve", vulncmd.CVECommand},
		{"hardening", vulncmd.HardeningCommand},
		{"window", windowcmd.WindowCommand},
		{"state", statecmd.StateCommand},
		{"runbook", runbookcmd.RunbookCommand},
		{"audit", eventcmd.AuditCommand},
		{"event", eventcmd.EventCommand},
		{"notify", eventcmd.NotifyCommand},
		{"warning", eventcmd.WarningCommand},
		{"backup", quorumcmd.BackupCommand},
	}
}

func interruptible(build func(*cmdenv.Env) *cli.Command) func(*cmdenv.Env) *cli.Command {
	return func(env *cmdenv.Env) *cli.Command { return cmdenv.Interruptible(build(env)) }
}

// commandTree returns the whole command tree.
func commandTree(env *cmdenv.Env) []*cli.Command {
	return buildTree(env, topCommands())
}

// commandsFor returns the part of the tree that a command line needs. Building all of it takes
// about as long as a typical command does.
func commandsFor(env *cmdenv.Env, args []string) []*cli.Command {
	all := topCommands()
	for _, top := range all {
		if len(args) > 0 && args[0] == top.name {
			return buildTree(env, []topCommand{top})
		}
	}

	// The line starts with a flag, an alias or a mistake.
	return buildTree(env, all)
}

func buildTree(env *cmdenv.Env, tops []topCommand) []*cli.Command {
	env.OfferCommon()

	var tree []*cli.Command
	for _, top := range tops {
		tree = append(tree, top.build(env))
	}
	return withStandingWork(env, "", tree)
}
