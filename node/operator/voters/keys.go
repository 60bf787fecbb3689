package voters

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/sleep"
	"fleet/node/operator/targets"
	"fleet/node/protocol/voterplan"
	"fleet/node/trust/ops"
)

// Issuer is an issuing key that trust.json lists.
type Issuer struct {
	InstanceId  fleet.NodeID  `json:"InstanceId"`
	Name        string        `json:"Name"`
	Fingerprint string        `json:"Fingerprint"`
	Until       fleet.Instant `json:"Until,omitempty"` // zero for a key that is in use
}

// Issuers returns the fleet's issuing keys, verified against its root key.
func Issuers(ctx context.Context, api *client.Client) ([]Issuer, error) {
	var current fleet.GetTrustResult
	if err := ops.GetTrust.Call(ctx, api, fleet.GetTrustRequest{}, &current); err != nil {
		return nil, err
	}
	root, err := identity.VerifyRoot(current.RootCertificate, api.Fleet())
	if err != nil {
		return nil, err
	}
	trust, err := identity.ParseTrust(current.Trust, root)
	if err != nil {
		return nil, err
	}

	nodes, err := targets.Describe(ctx, api, fleet.DescribeNodesRequest{Brief: true})
	return issuersOf(trust, targets.NamesByID(nodes)), err
}

func issuersOf(trust *identity.Trust, names map[fleet.NodeID]string) []Issuer {
	keys := []Issuer{}
	for _, i := range trust.Issuers {
		k := Issuer{InstanceId: i.Node, Name: cmp.Or(names[i.Node], string(i.Node)), Fingerprint: i.Key.Fingerprint()}
		if i.Until != 0 {
			k.Until = fleet.InstantOf(i.Until)
		}
		keys = append(keys, k)
	}
	return keys
}

// RotateIssuers gives every voter a new issuing key, if confirm returns nil, and
// returns all issuing keys.
func (c *Change) RotateIssuers(ctx context.Context, confirm func() error) ([]Issuer, error) {
	candidates, err := c.fetchCandidates(ctx, c.voters(), newIssuingKey)
	if err != nil {
		return nil, err
	}
	plan, err := voterplan.PlanRotation(c.Trust, candidates, c.keys(c.voters()), c.Now())
	if err != nil {
		return nil, err
	}

	if err := confirm(); err != nil {
		return nil, err
	}
	if _, err := c.Commit(ctx, plan, false); err != nil {
		return nil, err
	}

	trust, _, err := c.readTrust(ctx)
	if err != nil {
		return nil, err
	}
	return issuersOf(trust, c.Names), nil
}

// GossipKey returns the state of the gossip key.
func GossipKey(ctx context.Context, api *client.Client) (*fleet.DescribeGossipKeyResult, error) {
	key := new(fleet.DescribeGossipKeyResult)
	return key, ops.DescribeGossipKey.Call(ctx, api, fleet.DescribeGossipKeyRequest{}, key)
}

// RotateGossipKey starts a rotation. If one is in progress already, it returns that
// one, and underWay is the fleet's explanation.
func RotateGossipKey(ctx context.Context, api *client.Client) (begun fleet.RotateGossipKeyResult, underWay string, _ error) {
	refused := ops.RotateGossipKey.Call(ctx, api, fleet.RotateGossipKeyRequest{}, &begun)
	if fleet.KindOf(refused) != fleet.Conflict {
		return begun, "", refused
	}

	key, err := GossipKey(ctx, api)
	begun.Number = key.Number
	return begun, fmt.Sprintf("%s (%s)", refused.Error(), fleet.HintOf(refused)), err
}

// AwaitGossipKey polls until a rotation has settled or ctx ends, and returns the last state.
func AwaitGossipKey(ctx context.Context, api *client.Client,
	begun fleet.RotateGossipKeyResult) (_ *fleet.DescribeGossipKeyResult, settled bool, _ error) {
	for {
		key, err := GossipKey(ctx, api)
		if err != nil {
			return key, false, err
		}
		if key.Number > begun.Number || key.Stage == fleet.GossipKeySettled {
			return key, true, nil
		}
		if !sleep.For(ctx, time.Second) {
			return key, false, nil
		}
	}
}
