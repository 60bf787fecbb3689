package cli

import (
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
)

// A flagGroup is a heading in a command's help, with its flags.
type flagGroup struct {
	title string
	flags []cli.Flag
}

// A flagTopic is a heading that several commands share.
type flagTopic struct {
	title    string
	includes func(c *cli.Command, flag cli.Flag) bool
}

// flagTopics is in the order of the help. A flag belongs to the first topic that includes it.
var flagTopics = []flagTopic{
	{"Host selection", selectsHosts},
	{"Schedule", flagsNamed("schedule timezone offset duration cutoff start-date end-date only-at-schedule")},
	{"Script", flagsNamed("script stdin shell args env workdir")},
	{"Document", flagsNamed("document runbook param param-file param-from follow-documents")},
	{"Patching", flagsNamed("patch scan baseline only like snapshot via allow-remove reboot")},
	{"Hooks and health checks", flagsNamed("before after health watch")},
	{"Rate control", flagsNamed("concurrency max-errors canary pause deliver-within")},
	{"Approval", flagsNamed("request reason approver approvals no-approvers")},
	{"OIDC", usageStartsWith("OIDC:")},
	{"LDAP", usageStartsWith("LDAP:")},
	{"Mail", flagsNamed("mail-to mail-from smtp smtp-user smtp-password")},
	{"S3", flagsNamed("s3 s3-endpoint s3-region s3-access-key s3-secret-key s3-output s3-recordings s3-inventory")},
	{"Host configuration", flagsNamed("config data-dir listen advertise disk-budget log-level log-format")},
	{"Output", flagsNamed("output quiet raw live diff no-fold")},
	{"Connection", configuresConnection},
}

// groupFlags returns the flags that fit no topic, followed by those of each topic.
func groupFlags(c *cli.Command) (groups []flagGroup) {
	remaining := c.VisibleFlags()
	for _, topic := range flagTopics {
		var included, others []cli.Flag
		for _, flag := range remaining {
			if topic.includes(c, flag) {
				included = append(included, flag)
			} else {
				others = append(others, flag)
			}
		}

		// A single flag needs no heading. It may also mean something else without the rest of its
		// topic, like --pause of "session replay".
		if len(included) > 1 {
			groups = append(groups, flagGroup{topic.title, included})
			remaining = others
		}
	}

	if len(remaining) == 0 {
		return groups
	}
	return slices.Insert(groups, 0, flagGroup{"Flags", remaining})
}

func flagsNamed(names string) func(*cli.Command, cli.Flag) bool {
	return func(_ *cli.Command, flag cli.Flag) bool {
		return slices.Contains(strings.Fields(names), flag.Names()[0])
	}
}

func usageStartsWith(prefix string) func(*cli.Command, cli.Flag) bool {
	return func(_ *cli.Command, flag cli.Flag) bool {
		return strings.HasPrefix(cmdenv.FlagUsage(flag), prefix)
	}
}

// selectsHosts requires --node and --label, because other commands use the same names for other things.
func selectsHosts(c *cli.Command, flag cli.Flag) bool {
	hasSelection := cmdenv.FlagOf(c, "node") != nil && cmdenv.FlagOf(c, "label") != nil
	return hasSelection && flagsNamed("all node target label exclude exclude-hosts where online")(c, flag)
}

// configuresConnection compares usage texts, because some commands have their own --timeout or --context.
func configuresConnection(_ *cli.Command, flag cli.Flag) bool {
	shared := cmdenv.Flags(cmdenv.ClientFlags(), cmdenv.TimeoutFlag(), cmdenv.StaleFlag(), cmdenv.SocketFlag())
	return slices.ContainsFunc(shared, func(f cli.Flag) bool { return cmdenv.FlagUsage(f) == cmdenv.FlagUsage(flag) })
}
