package sessions

// The fleet's recording policies.

import (
	"context"
	"fmt"
	"slices"

	"filippo.io/age"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/spec/recording"
	"fleet/node/spec/window"
)

// RecordingPolicy is the newest version of a stored policy.
type RecordingPolicy struct {
	Name     string             `json:"Name"`
	Version  uint32             `json:"Version"`
	Operator fleet.OperatorName `json:"Operator"`
	Modified fleet.Instant      `json:"Modified"`
	fleet.RecordingPolicy
}

// RecordingPolicies returns all policies, by name.
func RecordingPolicies(ctx context.Context, api *client.Client) ([]*RecordingPolicy, error) {
	found, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: fleet.RecordingPolicyType, Contents: true})
	if err != nil {
		return nil, err
	}

	// The list is also empty without permission. A lookup by name reveals the denial.
	if len(found.Definitions) == 0 && api.Limited() {
		_, err = definitions.Newest(ctx, api, fleet.RecordingPolicyType, false, "any")
		if fleet.KindOf(err) == fleet.Denied {
			err = fleet.Errorf(fleet.Denied, "reading recording policies requires Read or Define%s, without limits", fleet.RecordingPolicyType)
		}
		return []*RecordingPolicy{}, err
	}

	readable, err := definitions.Readable(ctx, fleet.RecordingPolicyType, found.Definitions)
	if err != nil {
		return nil, err
	}

	all := make([]*RecordingPolicy, len(readable))
	for i := range all {
		v := &readable[i]
		p, err := recording.Parse(v.Bytes())
		if err != nil {
			return nil, fmt.Errorf("cannot read the recording policy %s: %w", v.Name, err)
		}
		all[i] = &RecordingPolicy{v.Name, v.Version, v.Operator, v.Modified, *p}
	}
	return all, nil
}

// FindRecordingPolicy returns one policy.
func FindRecordingPolicy(ctx context.Context, api *client.Client, name string) (*RecordingPolicy, error) {
	all, err := RecordingPolicies(ctx, api)
	if err != nil {
		return nil, err
	}
	if i := slices.IndexFunc(all, func(p *RecordingPolicy) bool { return p.Name == name }); i >= 0 {
		return all[i], nil
	}
	return nil, fleet.Errorf(fleet.NotFound, "recording policy %.140q not found", name).WithHint("list them with: fleet session recording ls")
}

// PutRecordingPolicy creates or replaces a policy. newKey, if not nil, generates an auditor
// key to add to the policy. It is called only if the rest of the policy is valid.
func PutRecordingPolicy(ctx context.Context, api *client.Client, name string, p fleet.RecordingPolicy,
	newKey func() (string, error)) (none definitions.PutResult, _ error) {
	if err := window.CheckName(name); err != nil {
		return none, operator.Usagef("%v", err)
	}

	if newKey != nil {
		if err := checkWithNewAuditor(p); err != nil {
			return none, err
		}
		key, err := newKey()
		if err != nil {
			return none, err
		}
		p.Auditors = append(slices.Clip(p.Auditors), key)
	}

	content, err := recording.Encode(p)
	if err != nil {
		return none, operator.Usagef("%v", err)
	}

	done, err := definitions.Put(ctx, api, fleet.RecordingPolicyType, []client.Change{definitions.NewVersion(name, content, nil)}, nil)
	if err != nil {
		return none, err
	}
	return done[0], nil
}

// checkWithNewAuditor checks that p would be valid with one more auditor, using a throwaway key.
func checkWithNewAuditor(p fleet.RecordingPolicy) error {
	key, err := age.GenerateX25519Identity()
	if err != nil {
		return err
	}

	p.Auditors = append(slices.Clip(p.Auditors), key.Recipient().String())
	if _, err := recording.Encode(p); err != nil {
		return operator.Usagef("%v", err)
	}
	return nil
}
