// Package voters changes the quorum with the root key, and rotates issuing and gossip keys.
// A change is planned first, so that a person can compare fingerprints, and then committed.
//
// The voters are listed in trust.json, which the root key signs. A fleet has 1, 3 or 5 of them. A
// host that would make the number even is only "eligible": it follows the log without voting, until
// another host is added.
package voters

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator"
	"fleet/node/operator/targets"
	"fleet/node/protocol/voterplan"
	"fleet/node/spec/nodeset"
	"fleet/node/trust/ops"
)

// Change is one change of the quorum. Set all fields of the first group, then call Load.
type Change struct {
	API  *client.Client
	File *identity.RootKeyFile
	Root identity.PrivateKey
	Now  func() time.Time
	Note func(string) // reports hosts that need no change
	Warn func([]fleet.Warning)

	// These are set by Load and the methods that follow it.
	Trust    *identity.Trust
	Names    map[fleet.NodeID]string
	eligible []fleet.NodeID
	warned   []fleet.NodeID // hosts whose warnings were reported
	nodes    []fleet.NodeView
}

// Load reads the current quorum. It verifies trust.json with the root key, and rejects a
// version older than the one recorded in the root key file. Otherwise a compromised leader
// could serve an old version to get a removed voter reinstated.
func (c *Change) Load(ctx context.Context) (err error) {
	if c.File.Fleet != c.API.Fleet() {
		return fleet.Errorf(fleet.Invalid, "%s is the root key of fleet %s, not %s", c.File.Path, c.File.Name, c.API.FleetName())
	}

	c.Trust, c.eligible, err = c.readTrust(ctx)
	if err != nil {
		return err
	}
	if err := c.File.Check(c.Trust); err != nil {
		return err
	}
	if c.File.Succession.Changes() > c.Trust.Succession.Changes() {
		return fleet.Errorf(fleet.Conflict, "the fleet has not changed to the root key in %s", c.File.Path).
			WithHint("repeat the \"fleet root-key\" command that created it")
	}
	if err := c.File.CheckShown(c.Trust.Version); err != nil {
		return err
	}

	// Once the root key has changed, Commit needs the hosts' warnings, which a brief list omits.
	hasOriginalRootKey := c.Trust.Succession == nil
	c.nodes, err = targets.Describe(ctx, c.API, fleet.DescribeNodesRequest{Brief: hasOriginalRootKey})
	c.Names = targets.NamesByID(c.nodes)
	return err
}

func (c *Change) readTrust(ctx context.Context) (_ *identity.Trust, eligible []fleet.NodeID, _ error) {
	var current fleet.GetTrustResult
	if err := ops.GetTrust.Call(ctx, c.API, fleet.GetTrustRequest{}, &current); err != nil {
		return nil, nil, err
	}
	trust, err := identity.ParseTrust(current.Trust, c.File.First)
	return trust, current.Eligible, err
}

func (c *Change) voters() []fleet.NodeID {
	return operator.Map(c.Trust.Voters, func(v identity.TrustVoter) fleet.NodeID { return v.Node })
}

func (c *Change) isVoter(id fleet.NodeID) bool {
	return slices.Contains(c.voters(), id)
}

// Values of the argument brief of targets.One and targets.OneOrRemoved.
const (
	briefView = true
	fullView  = false
)

// Commit signs a plan with the root key and submits it. force allows a change
// after which fewer than a majority of the voters would be reachable.
func (c *Change) Commit(ctx context.Context, plan *voterplan.Plan, force bool) (*fleet.ChangeQuorumResult, error) {
	var outdated []string
	for _, n := range c.nodes {
		if slices.Contains(n.Warnings, fleet.WarnRootKeyOutdated) {
			outdated = append(outdated, n.Name)
		}
	}
	changesVoters := len(plan.Candidates)+len(plan.Removed) > 0
	if len(outdated) > 0 && changesVoters && !force {
		return nil, fleet.Errorf(fleet.Conflict, "this change would cut off hosts that are too old to follow the new root key: %s",
			nodeset.Fold(outdated)).
			WithHint("upgrade them first (fleet upgrade --help), or remove them with fleet node rm")
	}

	req, err := plan.Sign(c.Root, c.File, c.Now())
	if err != nil {
		return nil, err
	}
	req.Force = force

	var done fleet.ChangeQuorumResult
	if err := ops.ChangeQuorum.Call(ctx, c.API, *req, &done); err != nil {
		return nil, err
	}
	if len(done.Warnings) > 0 {
		c.Warn(done.Warnings)
	}
	if plan.Changes() {
		c.Warn(NoteTrust(c.File, done.TrustVersion))
	}
	return &done, nil
}

// NoteTrust records a committed trust version in the root key file. Failure is only
// a warning: the medium may be read-only, or may have been removed since the change was signed.
func NoteTrust(file *identity.RootKeyFile, version uint32) []fleet.Warning {
	if err := file.NoteTrust(version); err != nil {
		return []fleet.Warning{{
			Message: fmt.Sprintf("the change succeeded, but %s could not be updated to trust version %d: %s", file.Path, version, err),
			Remedy:  "no action is needed; a read-only or outdated copy of the root key keeps working",
		}}
	}
	return nil
}

// Renew signs new certificates for the named voters, or for all if none is named.
func (c *Change) Renew(ctx context.Context, names []string) (*fleet.ChangeQuorumResult, error) {
	var ids []fleet.NodeID
	for _, name := range names {
		n, err := targets.One(ctx, c.API, name, briefView)
		if err != nil {
			return nil, err
		}
		if !c.isVoter(n.InstanceId) {
			return nil, fleet.Errorf(fleet.Conflict, "%s is not a voter", name)
		}
		ids = append(ids, n.InstanceId)
	}
	if len(ids) == 0 {
		ids = c.voters()
	}

	candidates, err := c.fetchCandidates(ctx, ids, keepIssuingKey)
	if err != nil {
		return nil, err
	}
	plan, err := voterplan.PlanRenewal(c.Trust, candidates, c.keys(ids))
	if err != nil {
		return nil, err
	}
	const withoutForce = false
	return c.Commit(ctx, plan, withoutForce)
}

// ErrNeedsRootKey reports that RemoveEligible was given a voter.
var ErrNeedsRootKey = errors.New("removing a voter requires the root key")

// RemoveEligible removes hosts that only follow the log, which needs no root key.
// The result is nil if none of them does.
func RemoveEligible(ctx context.Context, api *client.Client, names []string, note func(string)) (*fleet.ChangeQuorumResult, error) {
	var current fleet.GetTrustResult
	if err := ops.GetTrust.Call(ctx, api, fleet.GetTrustRequest{}, &current); err != nil {
		return nil, err
	}

	var req fleet.ChangeQuorumRequest
	for _, name := range names {
		n, err := targets.OneOrRemoved(ctx, api, name, fullView)
		if err != nil {
			return nil, err
		}
		switch {
		case slices.Contains(current.Eligible, n.InstanceId):
			req.Remove = append(req.Remove, n.InstanceId)
		case n.Role == fleet.RoleNameVoter:
			return nil, ErrNeedsRootKey
		default:
			note(name + " is not in the quorum")
		}
	}
	if len(req.Remove) == 0 {
		return nil, nil
	}

	done := new(fleet.ChangeQuorumResult)
	return done, ops.ChangeQuorum.Call(ctx, api, req, done)
}
