package agentcmd

// This file implements "fleet upgrade ls". It identifies a binary by its version and its digest,
// because one version has a different build for each platform.

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/operator"
	"fleet/node/operator/rollout"
	"fleet/node/spec/nodeset"
)

// binaryView groups the hosts that run one binary.
type binaryView struct {
	Version string                 `json:"Version"`
	Digest  string                 `json:"Digest,omitempty"`
	Hosts   []rollout.UpgradedHost `json:"Hosts"`
}

// groupByBinary groups hosts by the binary that they run, with the largest group first.
func groupByBinary(hosts []rollout.Host) []*binaryView {
	groups := map[string]*binaryView{}
	for _, h := range hosts {
		v := &binaryView{Version: h.Version}
		if !h.Digest.IsZero() {
			v.Digest = h.Digest.String()
		}
		key := v.Version + " " + v.Digest
		if groups[key] == nil {
			groups[key] = v
		}
		groups[key].Hosts = append(groups[key].Hosts, rollout.UpgradedHost{InstanceId: h.ID, Name: h.Name})
	}

	return slices.SortedFunc(maps.Values(groups), func(a, b *binaryView) int {
		return cmp.Or(
			cmp.Compare(len(b.Hosts), len(a.Hosts)),
			strings.Compare(a.Version, b.Version),
			strings.Compare(a.Digest, b.Digest),
		)
	})
}

// upgradeLs shows which binaries the hosts run.
func upgradeLs(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	hosts, err := rollout.Hosts(c.Context, api)
	if err != nil {
		return err
	}
	env.NoteHidden(c, api)

	views := groupByBinary(hosts)
	versions := operator.Map(views, func(v *binaryView) string { return cmdenv.FirstOf(v.Version, "unknown") })
	result := struct {
		Programs []*binaryView `json:"Programs"`
	}{views}

	return env.Print(c, cmdenv.Result{Value: result, Names: versions, Table: func(w io.Writer) {
		t := display.NewTable("VERSION", "PROGRAM", "COUNT", "HOSTS")
		for _, v := range views {
			names := operator.Map(v.Hosts, func(h rollout.UpgradedHost) string { return h.Name })
			version := cmdenv.FirstOf(v.Version, "unknown")
			shortDigest := fmt.Sprintf("%.12s", cmdenv.FirstOf(v.Digest, "-"))
			t.Add(version, shortDigest, strconv.Itoa(len(v.Hosts)), nodeset.Fold(names))
		}
		t.Write(w)
		adviseOnBuilds(env, views)
	}})
}

// adviseOnBuilds explains why there is more than one binary, and what to do about it.
func adviseOnBuilds(env *cmdenv.Env, views []*binaryView) {
	if len(views) <= 1 {
		return
	}

	builds := display.Count(len(views), "different build")
	versionsDiffer := slices.ContainsFunc(views, func(v *binaryView) bool { return v.Version != views[0].Version })
	if versionsDiffer {
		fmt.Fprintf(env.Err, "the hosts run %s; to align them: fleet upgrade --file FILE\n", builds)
		return
	}
	env.Tellf("the hosts run %s of one version; expect one for each system and architecture\n", builds)
}
