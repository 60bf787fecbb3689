package quorumcmd

import (
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator/voters"
)

// GossipKeyCommand returns "fleet gossip-key".
func GossipKeyCommand(env *cmdenv.Env) *cli.Command {
	return &cli.Command{
		Name: "gossip-key", Category: cmdenv.CategoryNouns, Usage: "manage the key that encrypts gossip",
		Subcommands: []*cli.Command{
			env.Leaf(&cli.Command{
				Name: "status", Aliases: []string{"show"}, Usage: "show the gossip key's age and rotation progress",
				Description: `The key rotates automatically every 30 days and when a host leaves or is removed.
Hosts receive it with their heartbeats and switch once all online hosts have it. The
old key is then retired. Offline hosts receive the new key when they return.

Example:
  fleet gossip-key status` + cmdenv.RequestExits,
				Flags: cmdenv.ReadFlags(),
			}, cmdenv.NoArgs, cmdenv.Connected(gossipKeyStatus)),
			env.Leaf(&cli.Command{
				Name: "rotate", Usage: "rotate the gossip key now",
				Description: `Start a rotation. It takes a minute or two, or ten minutes per stage if an online
host does not accept the key. Interrupting --wait does not stop the rotation.

The key grants no permissions. Its holder can read and forge gossip, which is only
advisory.

Examples:
  fleet gossip-key rotate
  fleet gossip-key rotate --wait` + cmdenv.RequestExits,
				Flags: cmdenv.Flags([]cli.Flag{opt.Wait.Define("wait until the old key is retired")},
					cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, cmdenv.NoArgs, cmdenv.Connected(gossipKeyRotate)),
		},
	}
}

func gossipKeyStatus(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	key, err := voters.GossipKey(c.Context, api)
	if err != nil {
		return err
	}
	return printGossipKey(env, c, key)
}

func printGossipKey(env *cmdenv.Env, c *cli.Context, key *fleet.DescribeGossipKeyResult) error {
	return env.Print(c, cmdenv.Result{Value: key, Names: []string{fmt.Sprint(key.Number)}, Table: func(w io.Writer) {
		fmt.Fprintf(w, "key      %d, created %s, next automatic rotation %s\n", key.Number, display.Date(key.Made), display.Date(key.Next))
		fmt.Fprintf(w, "stage    %s since %s\n", gossipStage(key), display.Date(key.Since))
		fmt.Fprintf(w, "hosts    %d of %d online hosts have completed this stage\n", key.Holding, key.Live)
		if len(key.Behind) > 0 {
			fmt.Fprintf(w, "not yet  %s\n", strings.Join(key.Behind, " "))
		}
	}})
}

// gossipStage describes the stage of a key rotation.
func gossipStage(key *fleet.DescribeGossipKeyResult) string {
	switch key.Stage {
	case fleet.GossipKeySettled:
		return "settled: it is the only one,"
	case fleet.GossipKeySpreading:
		return fmt.Sprintf("spreading: hosts still use key %d,", key.Number-1)
	case fleet.GossipKeyRetiring:
		return fmt.Sprintf("in use, and key %d is still read", key.Number-1)
	}
	return key.Stage
}

func gossipKeyRotate(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	begun, underWay, err := voters.RotateGossipKey(c.Context, api)
	if err != nil {
		return err
	}
	if underWay != "" {
		env.Say("nothing to do: " + underWay)
	}

	if !opt.Wait.Get(c) {
		return env.Print(c, cmdenv.Result{Value: begun, Names: []string{fmt.Sprint(begun.Number)}, Table: func(w io.Writer) {
			if underWay == "" {
				fmt.Fprintf(w, "distributing key %d; check the progress with: fleet gossip-key status\n", begun.Number)
			}
		}})
	}

	key, settled, err := voters.AwaitGossipKey(c.Context, api, begun)
	if err != nil {
		return err
	}
	if !settled {
		return fleet.Errorf(fleet.Unknown, "stopped waiting for key %d in stage %s: %d of %d hosts have it",
			key.Number, key.Stage, key.Holding, key.Live).
			WithHint("the rotation continues; check it with: fleet gossip-key status")
	}
	return printGossipKey(env, c, key)
}
