package agentcmd

import (
	"fmt"
	"io"
	"runtime"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cluster/enrollment"
	"fleet/node/protocol/upgradeorder"
	"fleet/raftfsm/entry"
)

type versionResult struct {
	Version  string `json:"Version"`
	Go       string `json:"Go"`
	Platform string `json:"Platform"`

	// DataDirs lists the data directory formats that this binary can read. A host checks them
	// before it installs a new binary.
	DataDirs []string `json:"DataDirs"`

	Commit string `json:"Commit,omitempty"`

	// FeatureLevel is the highest one that this binary supports. From it, the client of an upgrade
	// learns which rules will start to apply.
	FeatureLevel uint32 `json:"FeatureLevel"`
}

// VersionCommand returns "fleet version".
func VersionCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "version", Category: cmdenv.CategoryHost, Usage: "print the version",
		Description: `Example:
  fleet version -o json

Exit codes: 0 success, 64 usage error`,
		Flags: cmdenv.OutputFlag(),
	}, cmdenv.NoArgs, func(env *cmdenv.Env, c *cli.Context) error {
		v := versionResult{
			Version:  env.Version,
			Go:       runtime.Version(),
			Platform: upgradeorder.ThisPlatform(),
			DataDirs: []string{enrollment.Format},
			Commit:   env.Commit,

			FeatureLevel: entry.MaxLevel,
		}
		return env.Print(c, cmdenv.Result{
			Value: v, Names: []string{v.Version},
			Table: func(w io.Writer) {
				fmt.Fprintf(w, "fleet %s (%s, %s)", v.Version, v.Go, v.Platform)
				if v.Commit != "" {
					fmt.Fprint(w, " commit ", v.Commit)
				}
				fmt.Fprintln(w)
			},
		})
	})
}
