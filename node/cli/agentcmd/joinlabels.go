package agentcmd

import (
	"context"
	"maps"
	"slices"
	"strings"

	"fleet/node/cli/cmdenv"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/system/config"
)

// reportMissingLabels makes join exit with ExitSome if an enrolled host lacks labels of its token.
// A token gives labels only to a new host, because a host must not be able to relabel itself.
func reportMissingLabels(ctx context.Context, env *cmdenv.Env, cfg *config.Config, token identity.JoinToken) {
	// After an error, the token could not enroll a new host either, so it has no labels to give.
	node, missing, err := askForMissingLabels(ctx, env, cfg, token)
	if err != nil || len(missing) == 0 {
		return
	}

	var labels []string
	for _, key := range slices.Sorted(maps.Keys(missing)) {
		labels = append(labels, cmdenv.ShellWord(key+"="+missing[key]))
	}
	env.WarningLines([]fleet.Warning{{
		Message: "this host is already enrolled, so it did not get the token's labels",
		Remedy:  "set them as an operator: fleet node label " + string(node) + " " + strings.Join(labels, " "),
	}})
	env.ExitPartial(cmdenv.ExitSome)
}

func askForMissingLabels(ctx context.Context, env *cmdenv.Env, cfg *config.Config,
	token identity.JoinToken) (fleet.NodeID, map[string]string, error) {
	dir, info, err := enrollment.OpenDir(cfg.DataDir)
	if err != nil {
		return "", nil, err
	}
	id, err := dir.LoadIdentity(enrollment.Agent)
	if err != nil {
		return "", nil, err
	}

	host := &enrollment.Rejoiner{Dir: dir, Info: info, Key: id.Key, Now: env.Now, Dial: env.Dial}
	missing, err := host.MissingLabels(ctx, token)
	return info.Node, missing, err
}
