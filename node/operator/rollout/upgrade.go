package rollout

// An upgrade replaces the fleet binary in phases: the canaries, then the other hosts, and last the
// voters, one at a time. Each step of a phase is one command. The client uploads the binaries to the
// voters, but hosts first try to download them from "sources": hosts that are already upgraded.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/platforms"
	"fleet/node/operator/run"
	"fleet/node/operator/targets"
	"fleet/node/protocol/upgradeorder"
	"fleet/node/spec/nodeset"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
)

// Upgrade is a planned upgrade, and its result once it has run.
type Upgrade struct {
	Version  string         `json:"Version,omitempty"`
	Programs []string       `json:"Programs"` // OS/ARCH, SHA-256, size
	Phases   []UpgradePhase `json:"Phases"`
	Done     []UpgradedHost `json:"Done,omitempty"` // already ran the binary
	Away     []UpgradedHost `json:"Away,omitempty"` // offline, and left out
	Commands []PhaseCommand `json:"Commands,omitempty"`

	// Skipped are the hosts that Options.SkipUnsupported left out, each with its Reason.
	Skipped []UpgradedHost `json:"Skipped,omitempty"`

	Plan  Plan     `json:"-"`
	Notes []string `json:"-"` // warnings for the user

	binaries *Binaries
	sources  []Host // hosts that already run the binary and can serve it
}

// PhaseCommand is a command that an upgrade sent.
type PhaseCommand struct {
	CommandId string `json:"CommandId"`
	Phase     string `json:"Phase"`
}

// UpgradePhase is a Phase with the result of each host.
type UpgradePhase struct {
	Name      string         `json:"Name"`
	AtOnce    int            `json:"AtOnce"`
	MaxErrors int            `json:"MaxErrors"`
	Hosts     []UpgradedHost `json:"Hosts"`
}

// UpgradedHost is the result of one host. Status is empty if it has not finished.
type UpgradedHost struct {
	InstanceId fleet.NodeID `json:"InstanceId"`
	Name       string       `json:"Name"`
	Was        string       `json:"Was,omitempty"` // previous version
	Status     string       `json:"Status,omitempty"`
	Reason     string       `json:"Reason,omitempty"`
	CommandId  string       `json:"CommandId,omitempty"`
}

// PlanUpgrade plans the upgrade of the selected hosts that do not run one of the binaries.
func PlanUpgrade(ctx context.Context, api *client.Client, b *Binaries, o Options) (*Upgrade, error) {
	u := &Upgrade{Version: b.Order.Version, binaries: b}
	o.installed = map[fleet.Digest]bool{}
	for _, p := range b.Order.Programs {
		u.Programs = append(u.Programs, p.String())
		o.installed[p.Digest] = true
	}

	nodes, err := u.selectHosts(ctx, api, &o)
	if err != nil {
		return nil, err
	}
	o.obstacles = readObstacles(ctx, api, b.Order)
	u.Plan, err = New(ctx, api, nodes, o)
	if err != nil {
		return nil, err
	}
	u.reportObstacles(o)
	u.noteUntestedPlatforms()
	u.noteVotersPastLevel(ctx, api)

	// Limit the hosts of each command. The voters still run their old release, which may reject more.
	u.Plan.round = entry.MaxTargetNodes

	u.Done = blankResults(u.Plan.Done)
	u.Away = blankResults(u.Plan.Away)
	u.sources = slices.Clone(u.Plan.Done)
	for _, p := range u.Plan.Phases {
		u.Phases = append(u.Phases, UpgradePhase{p.Name, p.AtOnce, p.MaxErrors, blankResults(p.Hosts)})
	}
	return u, nil
}

// blankResults returns a result without a status for each host.
func blankResults(hosts []Host) (results []UpgradedHost) {
	for _, h := range hosts {
		results = append(results, UpgradedHost{InstanceId: h.ID, Name: h.Name, Was: h.Version})
	}
	return results
}

// noteUntestedPlatforms adds a note about the planned hosts on whose system no upgrade has ever run.
func (u *Upgrade) noteUntestedPlatforms() {
	var planned []fleet.NodeView
	for _, phase := range u.Plan.Phases {
		for _, h := range phase.Hosts {
			planned = append(planned, fleet.NodeView{Name: h.Name, Platform: h.platform})
		}
	}
	u.Notes = append(u.Notes, platforms.OfAction(planned, upgradeorder.Action)...)
}

// noteVotersPastLevel adds a note if the planned voters will reject the binary, because it does not support the
// fleet's feature level. They come last, so the user would learn that only after downgrading all other hosts.
func (u *Upgrade) noteVotersPastLevel(ctx context.Context, api *client.Client) {
	var voters []string
	for _, phase := range u.Plan.Phases {
		for _, h := range phase.Hosts {
			if h.Voter {
				voters = append(voters, h.Name)
			}
		}
	}
	supported := u.binaries.FeatureLevel
	if len(voters) == 0 || supported == 0 {
		return
	}

	// Each voter checks this itself, so a failed lookup loses only the note.
	var caller fleet.GetCallerIdentityResult
	err := ops.GetCallerIdentity.Call(ctx, api, fleet.GetCallerIdentityRequest{}, &caller)
	if err != nil || supported >= caller.FeatureLevel {
		return
	}
	u.Notes = append(u.Notes, fmt.Sprintf("the voters cannot be downgraded to %s: it supports feature level %d, and the fleet is at %d; "+
		"to downgrade only the other hosts, add --exclude '%s'", u.binaries.Name(), supported, caller.FeatureLevel, nodeset.Fold(voters)))
}

// selectHosts returns the hosts of o.Selector that the caller's roles allow upgrading, or nil for all.
// It adds the upgrade's permission to o.For, so that named canaries are checked for it too.
func (u *Upgrade) selectHosts(ctx context.Context, api *client.Client, o *Options) ([]fleet.NodeView, error) {
	selector := targets.Selector{All: true}
	if o.Selector != nil {
		selector = *o.Selector
	}
	if selector.All && len(selector.Exclude) == 0 && !api.Limited() {
		return nil, nil
	}

	command, err := run.BuiltIn(upgradeorder.Document, u.binaries.Order.Parameters(), run.Options{})
	if err != nil {
		return nil, err
	}
	o.For = append(o.For, command.Permission())
	selector.For = command.Permission()

	hosts, err := targets.Resolve(ctx, api, selector)
	if err != nil {
		return nil, err
	}
	u.Notes = hosts.Notes
	return hosts.Nodes, hosts.Require()
}

// Run carries out the upgrade.
func (u *Upgrade) Run(ctx context.Context, api *client.Client, progress Progress[UpgradedHost]) error {
	results := map[fleet.NodeID]*UpgradedHost{}
	for _, p := range u.Phases {
		for i := range p.Hosts {
			results[p.Hosts[i].InstanceId] = &p.Hosts[i]
		}
	}

	err := u.Plan.Run(ctx, api, func(phase Phase, hosts []Host) (failed int, err error) {
		return u.runStep(ctx, api, phase, hosts, results, progress)
	})
	if stopped, ok := errors.AsType[*Stopped](err); ok && stopped.Failed > 0 {
		stopped.Reason = fmt.Sprintf("%s failed to upgrade to %s", operator.Count(stopped.Failed, "host"), u.binaries.Name())
	}
	return err
}

// runStep upgrades some hosts of a phase with one command, and fills in their results.
func (u *Upgrade) runStep(ctx context.Context, api *client.Client, phase Phase, hosts []Host,
	results map[fleet.NodeID]*UpgradedHost, progress Progress[UpgradedHost]) (failed int, _ error) {
	id, err := u.send(ctx, api, phase, hosts)
	if err != nil {
		return 0, err
	}
	u.Commands = append(u.Commands, PhaseCommand{id, phase.Name})
	for _, h := range hosts {
		results[h.ID].CommandId = id
	}
	progress.Sent(phase.Name, hosts, id)

	// Voters can be unreachable while they restart. Keep retrying until every batch of hosts could
	// have used all of its time, and for an hour more.
	batches := phase.rounds(len(hosts))
	patience := time.Duration(batches)*u.deliverTime() + time.Hour
	watch := fleet.WatchCommandRequest{CommandId: fleet.CommandID(id)}
	err = run.Wait(ctx, api, watch, patience, func(ev *fleet.InvocationEvent) error {
		if result := results[ev.InstanceId]; result != nil {
			result.record(ev, progress)
		}
		return nil
	})
	if err != nil {
		return 0, &Detached{id, err}
	}

	for _, h := range hosts {
		if status := results[h.ID].Status; status == "Success" {
			u.sources = append(u.sources, h)
		} else if status != "" {
			failed++
		}
	}
	return failed, nil
}

// record stores the outcome of a host's command. If the host tried to upgrade, it also reports that to progress.
func (h *UpgradedHost) record(ev *fleet.InvocationEvent, progress Progress[UpgradedHost]) {
	if ev.StatusDetails == fleet.Terminated.Details() {
		h.CommandId = "" // not started, because too many hosts had failed
		return
	}

	h.Status, h.Reason = ev.StatusDetails, ev.Reason
	progress.Finished(h)
}

// deliverTime returns how long the command stays valid. A host that restarts during the
// upgrade can report its result until then.
func (u *Upgrade) deliverTime() time.Duration {
	o := u.binaries.Order
	var download time.Duration
	for _, p := range o.Programs {
		download = max(download, fleet.BinaryTime(p.Size))
	}

	waitForOtherCommands := cmp.Or(o.Patience, upgradeorder.DefaultPatience)
	healthCheck := cmp.Or(o.Healthy, upgradeorder.DefaultHealthy)
	const margin = 20 * time.Minute // to wait for a source, and to restart
	return download + waitForOtherCommands + healthCheck + margin
}

// send uploads the binaries and sends the command that upgrades some hosts.
func (u *Upgrade) send(ctx context.Context, api *client.Client, phase Phase, hosts []Host) (commandID string, err error) {
	order := u.binaries.Order
	for _, p := range order.Programs {
		path := u.binaries.Paths[p.Digest]
		open := func() (io.ReadCloser, error) { return os.Open(path) }
		if err := api.PutProgram(ctx, p.Digest, p.Size, open); err != nil {
			return "", fmt.Errorf("upload %s to the voters: %w", path, err)
		}
	}

	order.Sources = downloadSources(u.sources)
	o := run.Options{DeliverWithin: u.deliverTime(), Comment: "upgrade to " + u.binaries.Name() + ": " + phase.Name}
	o.Concurrency, o.MaxErrors = phase.RateControl(len(hosts))
	command, err := run.BuiltIn(upgradeorder.Document, order.Parameters(), o)
	if err != nil {
		return "", err
	}

	nodes := operator.Map(hosts, func(h Host) fleet.NodeView { return fleet.NodeView{InstanceId: h.ID} })
	if _, err := command.Bind(ctx, api, targets.Listed(nodes)); err != nil {
		return "", err
	}
	sent, err := command.Send(ctx, api)
	return sent.CommandId, err
}

// downloadSources returns a limited number of the most recently upgraded hosts, from which the
// next hosts download the binary.
func downloadSources(have []Host) []fleet.NodeID {
	var ids []fleet.NodeID
	for _, h := range slices.Backward(have) {
		if len(ids) < upgradeorder.MaxSources && !slices.Contains(ids, h.ID) {
			ids = append(ids, h.ID)
		}
	}
	slices.Sort(ids)
	return ids
}
