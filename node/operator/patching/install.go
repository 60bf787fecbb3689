package patching

// An installation patches a few hosts first, the canaries, and continues only if all of them succeed.
// The voters run it, so it does not depend on the client.
//
// The caller uses Set.Prepare to resolve the options, Set.Plan to order the hosts, and then Start and Follow.

import (
	"context"
	"time"

	"fleet/node/api/client"
	"fleet/node/operator/platforms"
	"fleet/node/operator/rollout"
	"fleet/node/operator/run"
	"fleet/node/spec/bashism"
	"fleet/node/spec/patchspec"
)

// Plan returns the order in which Install would patch the hosts.
func (set *Set) Plan(ctx context.Context, api *client.Client, o rollout.Options) (rollout.Plan, error) {
	o.For = set.need
	o.VoterCanary = true
	return rollout.New(ctx, api, set.nodes, o)
}

// Installation is a planned installation.
type Installation struct {
	Before, After, Health []string // lines of the hook scripts that run on each host

	// Watch is how long previously running services must stay up after patching. CanaryWatch is
	// the same for canaries.
	Watch, CanaryWatch time.Duration

	// If Role is set, Start requests approval from that role's approvers, giving Reason.
	Role, Reason string

	// Followed must be set for Follow, which reads the hosts' reports from their output.
	Followed bool

	set     *Set                // the hosts, and their reports
	params  map[string][]string // of the patch document
	timeout time.Duration       // on each host; 0 for the default
}

// Prepare resolves the options of an installation.
func (set *Set) Prepare(ctx context.Context, api *client.Client, o Options, i Installation) (*Installation, error) {
	params, err := set.prepareParameters(ctx, api, patchspec.Install, o)
	if err != nil {
		return nil, err
	}

	hooks := map[string][]string{"Before": i.Before, "After": i.After, "Health": i.Health}
	for name, lines := range hooks {
		if lines == nil {
			continue
		}

		// A hook in bash syntax is rewritten to run in bash, unless one of the caller's roles lists
		// its original text.
		script, notes, err := run.KeepListed(ctx, api, bashism.SwitchLines(lines))
		if err != nil {
			return nil, err
		}
		params[name] = script
		set.Notes = append(set.Notes, notes...)
	}

	params["WatchServices"] = run.Seconds(i.Watch)
	i.set = set
	i.params = params
	i.timeout = o.Timeout

	// The notes are about the hosts that remain, and are added even after an error.
	err = set.restrict(ctx, api, params)
	set.Notes = append(set.Notes, platforms.OfAction(set.nodes, patchspec.Action)...)
	return &i, err
}
