package patching

// Scans and installations are commands that run the built-in patch document. Each host prints a
// JSON report, which the client records in a Set of hosts. This file turns the user's options into
// the document's parameters, and runs scans. See install.go for installations, and send.go for how
// both send their commands.

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/operator/run"
	"fleet/node/operator/targets"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/definition"
	"fleet/node/spec/patchspec"
	"fleet/node/spec/policy"
)

// Options apply to scans and installations.
type Options struct {
	Timeout     time.Duration // on each host; 0 is 30 minutes
	Only        string        // comma-separated packages, advisories or CVEs, instead of the baseline's choice
	AllowRemove string        // comma-separated packages that may be removed to resolve a conflict
	Baseline    string        // overrides each host's own baseline
	Reboot      string        // RebootIfNeeded or NoReboot; empty is the document's default

	Like []string // node sets whose package versions are installed, instead of the baseline's choice
	Via  []string // node sets that supply indexes and packages, instead of each host's repositories

	Snapshot string // a snapshot or snapshot label that replaces each host's repositories or default snapshot

	extra map[string][]string // parameters of the document, which the fields above override
}

// RebootOptions maps the values of --reboot to those of Options.Reboot.
var RebootOptions = map[string]string{"if-needed": "RebootIfNeeded", "never": "NoReboot"}

// parameterFlags maps parameters of the patch document to the flags that set them.
var parameterFlags = map[string]string{
	"InstallOverrideList": "--only",
	"AllowRemove":         "--allow-remove",
	"Before":              "--before",
	"After":               "--after",
	"Like":                "--like",
	"Via":                 "--via",
	"Snapshot":            "--snapshot",
	"Health":              "--health",
}

// literalParameters returns the parameters of the patch document that need no lookup in the fleet.
func (o Options) literalParameters(operation string) map[string][]string {
	params := map[string][]string{"Operation": {operation}, "Format": {"json"}}
	maps.Copy(params, o.extra)
	if o.Timeout != 0 {
		params["executionTimeout"] = run.Seconds(o.Timeout)
	}
	optional := map[string]string{
		"InstallOverrideList": o.Only,
		"AllowRemove":         o.AllowRemove,
		"RebootOption":        o.Reboot,
		"Snapshot":            o.Snapshot,
	}
	for name, value := range optional {
		if value != "" {
			params[name] = []string{value}
		}
	}
	return params
}

// prepareParameters converts options to parameters of the patch document. It also records o.Baseline
// in set, so that checkBaselines can later report the hosts that used another one.
func (set *Set) prepareParameters(ctx context.Context, api *client.Client, operation string, o Options) (map[string][]string, error) {
	params := o.literalParameters(operation)

	// A snapshot that does not exist would leave the hosts' patch state unknown.
	if o.Snapshot != "" {
		if err := definitions.CheckSnapshot(ctx, api, o.Snapshot); err != nil {
			return nil, err
		}
	}

	var err error
	if len(o.Like) > 0 {
		params["Like"], err = set.buildLikeParameter(ctx, api, o.Like)
		if err != nil {
			return nil, fmt.Errorf("--like: %w", err)
		}
	}
	if len(o.Via) > 0 {
		params["Via"], err = set.buildViaParameter(ctx, api, o.Via)
		if err != nil {
			return nil, fmt.Errorf("--via: %w", err)
		}
	}

	set.baseline = o.Baseline
	if o.Baseline == "" {
		return params, nil
	}
	v, err := findBaseline(ctx, api, o.Baseline)
	if err != nil {
		return nil, err
	}

	// The command carries the baseline's content. An entry without a list of hosts applies to all.
	reference := fmt.Sprintf("%s:%d", v.Name, v.Version)
	params["Baselines"] = []string{definition.Carry(reference, nil, v.Bytes())}
	return params, nil
}

func findBaseline(ctx context.Context, api *client.Client, name string) (*fleet.DefinitionView, error) {
	if definition.BuiltIn(name) {
		return commandbuild.BuiltInBaseline(name)
	}
	return definitions.Find(ctx, api, baselineType, name)
}

// restrict removes from set the hosts on which the caller's roles deny a command with these
// parameters. It also adds the required permission to set.need, with which Plan checks named canaries.
func (set *Set) restrict(ctx context.Context, api *client.Client, params map[string][]string) error {
	s := set.Selection
	if s == nil || !api.Limited() {
		return nil
	}
	command, err := run.BuiltIn(patchspec.Document, params, run.Options{})
	if err != nil {
		return err
	}

	// Restrict appends notes to the selection. Only those new ones are copied to set below.
	earlierNotes := len(s.Notes)
	if err := s.Restrict(ctx, api, command.Permission()); err != nil {
		// If a role denies one parameter, name the flag with which the user has set it.
		for name, flag := range parameterFlags {
			if policy.DeniesParameter(err, name) {
				return fmt.Errorf("%s: %w", flag, err)
			}
		}
		return err
	}

	set.nodes = s.Nodes
	set.need = append(set.need, command.Permission())
	set.Notes = append(set.Notes, s.Notes[earlierNotes:]...)
	set.Hosts = NewSet(set.nodes, set.Now).Hosts
	return nil
}

// Scan scans the online hosts. A preview leaves their stored status as it is. started
// receives the number of hosts.
func (set *Set) Scan(ctx context.Context, api *client.Client, o Options, preview bool, started func(hosts int)) error {
	params, err := set.prepareParameters(ctx, api, patchspec.Scan, o)
	if err != nil {
		return err
	}
	if preview {
		params["Preview"] = []string{"true"}
	}
	if err := set.restrict(ctx, api, params); err != nil {
		return err
	}

	online, err := set.markOfflineHosts(ctx, api)
	if err != nil {
		return err
	}

	started(len(online))
	if len(online) > 0 {
		if err := set.sendScan(ctx, api, online, params); err != nil {
			return err
		}
	}

	// A scan stores its results in the inventory, and a preview does not.
	if !preview {
		set.awaitIndex(ctx, api)
	}
	return set.checkBaselines(ctx, api, freshReports)
}

// markOfflineHosts sets the Reason of each offline host, and returns the other hosts.
func (set *Set) markOfflineHosts(ctx context.Context, api *client.Client) (online []fleet.NodeView, _ error) {
	const strict = false // one missed heartbeat does not make a host offline
	offline, err := targets.Offline(ctx, api, targets.NamesByID(set.nodes), strict)
	if err != nil {
		return nil, err
	}

	for id := range offline {
		set.Hosts[id].Reason = "the host is offline"
	}
	return slices.DeleteFunc(slices.Clone(set.nodes), func(n fleet.NodeView) bool {
		_, isOffline := offline[n.InstanceId]
		return isOffline
	}), nil
}

// sendScan scans nodes and waits for their reports.
func (set *Set) sendScan(ctx context.Context, api *client.Client, nodes []fleet.NodeView, params map[string][]string) error {
	// Scan 50 hosts at a time to limit the load on mirrors. One host's failure does not stop the others.
	options := run.Options{Comment: "look for missing patches", Concurrency: "50", MaxErrors: fleet.Unlimited, OnOffline: fleet.AbandonOffline}
	if set.reportActiveInstalls(ctx, api) {
		options.DeliverWithin = run.PatchDelivery // a scan must wait for the host's installation to end
	}

	return set.sendAndWait(ctx, api, params, nodes, options)
}
