package sim

// This file damages a host's files, and follows the advice that an operator then gets.

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"

	"fleet/node/api/client"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/ssm"
)

// KindsOfDamage lists what DamageFile can do to a file.
var KindsOfDamage = []string{"empty", "half", "zeros", "missing"}

// ReplaceVoterHint matches the advice to replace a voter, and captures that voter.
var ReplaceVoterHint = regexp.MustCompile(`fleet quorum replace (\S+) OTHER --root-key FILE`)

// DamageFile damages a file in a host's data directory, and reports whether the file existed.
func (f *Fleet) DamageFile(name, file, kind string) bool {
	f.T.Helper()
	fullPath := filepath.Join(f.DataDir(name), file)
	content, err := os.ReadFile(fullPath)
	if errors.Is(err, fs.ErrNotExist) {
		return false
	}
	f.must(err, "read "+file+" of "+name)

	switch kind {
	case "empty":
		err = os.Truncate(fullPath, 0)
	case "half":
		err = os.Truncate(fullPath, int64(len(content)/2))
	case "zeros":
		err = os.WriteFile(fullPath, make([]byte, len(content)), 0o600)
	case "missing":
		err = os.Remove(fullPath)
	default:
		f.T.Fatalf("the kind of damage is %q, want one of %v", kind, KindsOfDamage)
	}
	f.must(err, "damage "+file+" of "+name)
	return true
}

// SpareOf returns the path of a file's spare copy, within the data directory.
func SpareOf(file string) string { return "keys/spare/" + path.Base(file) }

// DamagedFiles returns the files that "fleet doctor" reports as problems on a host.
func (f *Fleet) DamagedFiles(name string) []enrollment.Damage {
	found := enrollment.Examine(f.T.Context(), f.DataDir(name))
	return slices.DeleteFunc(found, func(d enrollment.Damage) bool { return d.Stops == enrollment.StopsNothing })
}

// VotingHint returns what "fleet status" advises on a voter that does not vote, or "".
func (f *Fleet) VotingHint(name string) string {
	for _, w := range f.Nodes[name].LocalStatus().Warnings {
		if w.Code == fleet.WarnQuorumStore {
			return w.Remedy
		}
	}
	return ""
}

// TryJoinWithNewToken does what "fleet activation create" and "fleet join" do for a stopped host.
// replaces is the ID of the node that it replaces, or "".
func (f *Fleet) TryJoinWithNewToken(ctx context.Context, c *client.Client, name, replaces string) error {
	token, err := f.newToken(ctx, c, replaces)
	if err != nil {
		return err
	}

	// A host that can be repaired keeps its identity.
	o := enrollment.RepairOptions{DataDir: f.DataDir(name), Now: f.Clock(name), Dial: f.Hosts[name].DialContext}
	damage := enrollment.FirstWithImpact(enrollment.StopsAgent, enrollment.Repair(ctx, o))
	if damage != nil && damage.NeedsToken() {
		if err := enrollment.RepairWithToken(ctx, o, token); err != nil {
			return err
		}
	}
	if enrolled, err := enrollment.ReadEnrolledFleet(o.DataDir); err != nil || enrolled != nil {
		return err
	}

	_, err = enrollment.Join(ctx, enrollment.JoinOptions{
		DataDir: o.DataDir, Token: token, NodeName: name, Advertise: f.Address(name), Now: o.Now, Dial: o.Dial,
	})
	return err
}

// newToken creates an activation for one host, and returns a token that points to the leader.
func (f *Fleet) newToken(ctx context.Context, c *client.Client, replaces string) (identity.JoinToken, error) {
	leader := f.AwaitLeader()
	trust := f.Nodes[leader].Trust()
	code := identity.NewCodeWithFloor(trust.Floor())
	key := code.Key().Public()

	var created ssm.CreateActivationResult
	req := ssm.CreateActivationRequest{RegistrationLimit: 1, PublicKey: key[:], Replaces: replaces}
	if err := c.Call(ctx, "CreateActivation", req, &created); err != nil {
		return identity.JoinToken{}, err
	}

	return identity.JoinToken{
		Root:       fleet.Sum(f.Nodes[leader].Self.Info().RootKey),
		RootPin:    trust.Succession.Pin(),
		Activation: fleet.ActivationID(created.ActivationId),
		Code:       code,
		Addresses:  []string{f.Address(leader)},
	}, nil
}
