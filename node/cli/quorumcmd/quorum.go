package quorumcmd

import (
	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/hostconfig"
	"fleet/node/system/config"
)

// QuorumCommand returns "fleet quorum".
func QuorumCommand(env *cmdenv.Env) *cli.Command {
	return &cli.Command{
		Name: "quorum", Category: cmdenv.CategoryNouns, Usage: "manage the voters",
		Subcommands: []*cli.Command{
			env.Leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list", "show"}, Usage: "list voters and eligible hosts",
				Description: `Example:
  fleet quorum ls --stale` + cmdenv.RequestExits,
				Flags: cmdenv.ReadFlags(),
			}, cmdenv.NoArgs, quorumLs),
			env.Leaf(&cli.Command{
				Name: "add", ArgsUsage: "NODE...", Usage: "make hosts voters",
				Description: `Make hosts voters, using the root key. Compare each fingerprint shown with the one in
"fleet status" on that host. It covers the host's ID and two keys, so it differs from
the QUORUM KEY in "fleet quorum ls". No private key is transferred.

A fleet has one, three or five voters. With an even number, the last host stays
eligible until you add another.

Example:
  fleet quorum add host2 host3 --root-key /media/usb/acme.key

` + rootKeyHelp,
				Flags: cmdenv.Flags([]cli.Flag{cmdenv.RootKeyFlag()}, cmdenv.YesFlag("skip the fingerprint confirmation"),
					cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, cmdenv.MinArgs(1), withRootKey(quorumAdd)),
			env.Leaf(&cli.Command{
				Name: "remove", Aliases: []string{"rm", "delete"}, ArgsUsage: "NODE...", Usage: "remove hosts from the quorum",
				Description: `Demote voters to ordinary hosts and revoke their quorum certificates. A leader
transfers leadership first. Certificates they issued stay valid for 7 days while
hosts renew; --compromised revokes them immediately and hosts renew at once. To
remove a host from the fleet too, run "fleet node rm" afterwards.

A fleet has one, three or five voters, so you cannot remove just one of three:
replace it, or remove two. A single voter authorizes commands alone, and there is no
quorum while it is down. Removing an eligible host does not require the root key.

A change that would leave no reachable majority is refused without --force. If the
unreachable voters then never return, you need "fleet quorum recover", which may lose
committed changes.

Examples:
  fleet quorum remove host4 host5 --root-key /media/usb/acme.key
  fleet quorum remove host4 host5 --compromised --root-key /media/usb/acme.key

` + rootKeyHelp,
				Flags: cmdenv.Flags([]cli.Flag{cmdenv.RootKeyFlag(), compromisedFlag(), forceFlag()},
					cmdenv.YesFlag("skip the confirmation prompt"), cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, cmdenv.MinArgs(1), quorumRemove),
			env.Leaf(&cli.Command{
				Name: "replace", ArgsUsage: "NODE NODE", Usage: "replace a voter with another host",
				Description: `Replace the first host with the second in a single update of trust.json, keeping the
number of voters. The second host votes once it has caught up with the log. The
first, which may be offline, is then demoted as by "fleet quorum remove".

Compare the fingerprint with the one in "fleet status" on the second host.

Example:
  fleet quorum replace host2 host4 --root-key /media/usb/acme.key

` + rootKeyHelp,
				Flags: cmdenv.Flags([]cli.Flag{cmdenv.RootKeyFlag(), compromisedFlag(), forceFlag()},
					cmdenv.YesFlag("skip the fingerprint confirmation"), cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, cmdenv.ExactArgs(2), withRootKey(quorumReplace)),
			env.Leaf(&cli.Command{
				Name: "renew", ArgsUsage: "[NODE...]", Usage: "renew voter certificates",
				Description: `Renew the certificates of the named voters, or of all. Keys and trust.json do not
change. "fleet quorum ls" shows when they expire. New certificates last 50 years.

If the voters reject each other's certificates, there is no quorum. On each voter,
stop the agent, renew with --here, and start it again ("systemctl start fleet").

Examples:
  fleet quorum renew --root-key /media/usb/acme.key
  fleet quorum renew --here --root-key /media/usb/acme.key

` + rootKeyHelp,
				Flags: cmdenv.Flags([]cli.Flag{
					cmdenv.RootKeyFlag(),
					opt.Here.Define("renew the certificates in this host's data directory, without contacting the fleet"),
					hostconfig.Opt.Config.Define("configuration `FILE` to use instead of " + config.DefaultFile + ", for --here"),
					hostconfig.Opt.DataDir.Define("data directory `DIR`, for --here (default: from the configuration)"),
				}, cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, cmdenv.AnyArgs, quorumRenew),
			quorumRecoverCommand(env),
		},
	}
}

const rootKeyHelp = `If the root key has a passphrase, you are prompted for it, or it is read from the
file named by FLEET_ROOT_PASSPHRASE_FILE.` + cmdenv.RequestExits

func compromisedFlag() cli.Flag {
	return opt.Compromised.Define("treat the host as compromised: immediately revoke the certificates it issued")
}

func forceFlag() cli.Flag {
	return opt.Force.Define("proceed even if no majority of voters would be reachable")
}
