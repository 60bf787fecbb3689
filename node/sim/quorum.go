package sim

// This file changes the voters, as an administrator with the root key does. A method whose name
// starts with Plan only returns a signed request, which ChangeQuorum then sends.

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"fleet/node/api/client"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/protocol/voterplan"
)

func (f *Fleet) rootKeyPath() string { return filepath.Join(f.Dir, "root.key") }

// RootKey opens the root key file.
func (f *Fleet) RootKey() (*identity.RootKeyFile, identity.PrivateKey) {
	f.T.Helper()
	file, root, err := identity.OpenRootKeyFile(f.rootKeyPath(), nil)
	f.must(err, "open the root key file")
	return file, root
}

// CopyKeyFile copies a root key file, or replaces one.
func CopyKeyFile(t *testing.T, from, to string) {
	t.Helper()
	content, err := os.ReadFile(from)
	testcheck.NoError(t, err)
	testcheck.NoError(t, os.WriteFile(to, content, 0o600))
}

// Trust fetches the fleet's current trust.json.
func (f *Fleet) Trust(c *client.Client) *identity.Trust {
	f.T.Helper()
	var result fleet.GetTrustResult
	f.CallWith(c, "GetTrust", fleet.GetTrustRequest{}, &result)

	_, root := f.RootKey()
	trust, err := identity.ParseTrust(result.Trust, root.Public())
	f.must(err, "verify trust.json")
	return trust
}

// Candidate fetches a host's request to become a voter, or with newIssuer to rotate its issuing key.
func (f *Fleet) Candidate(c *client.Client, name string, newIssuer bool) []byte {
	f.T.Helper()
	var result fleet.GetCandidateResult
	err := c.Call(f.T.Context(), "GetCandidate", fleet.GetCandidateRequest{InstanceId: f.ID(name), NewIssuer: newIssuer}, &result)
	f.must(err, "get the candidate "+name)
	return result.Candidate
}

// AgentKey reads a host's public key from its disk. Package voterplan verifies candidates with it.
func (f *Fleet) AgentKey(id fleet.NodeID) (fleet.PublicKey, error) {
	for name := range f.Hosts {
		dir, info, err := enrollment.OpenDir(f.DataDir(name))
		if err == nil && info.Node == id {
			agent, err := dir.LoadIdentity(enrollment.Agent)
			return agent.Key.Public(), err
		}
	}
	return fleet.PublicKey{}, fmt.Errorf("no host has the ID %s", id)
}

// SignPlan signs a plan with the root key. It takes both results of a function of package voterplan.
func (f *Fleet) SignPlan(plan *voterplan.Plan, planErr error) *fleet.ChangeQuorumRequest {
	f.T.Helper()
	f.must(planErr, "plan a change of the quorum")

	file, root := f.RootKey()
	req, err := plan.Sign(root, file, time.Now())
	f.must(err, "sign a change of the quorum")
	return req
}

// PlanGrowth promotes n2 and the following hosts, so that a fleet with one voter gets the given
// number. It also adds their addresses to the credential.
func (f *Fleet) PlanGrowth(c *client.Client, voters int) *fleet.ChangeQuorumRequest {
	f.T.Helper()
	trust := f.Trust(c)

	var candidates [][]byte
	for number := 2; number <= voters; number++ {
		name := hostName(number)
		candidates = append(candidates, f.Candidate(c, name, false))
		f.Credential.Addresses = append(f.Credential.Addresses, f.Nodes[name].Address())
	}
	return f.SignPlan(voterplan.PlanAddition(trust, candidates, f.AgentKey))
}

// PlanRemoval removes voters from the quorum.
func (f *Fleet) PlanRemoval(c *client.Client, names ...string) *fleet.ChangeQuorumRequest {
	f.T.Helper()
	var ids []fleet.NodeID
	for _, name := range names {
		ids = append(ids, f.ID(name))
	}
	return f.SignPlan(voterplan.PlanRemoval(f.Trust(c), ids, false, time.Now()))
}

// PlanReplacement replaces a voter with another host.
func (f *Fleet) PlanReplacement(c *client.Client, old, successor string, compromised bool) *fleet.ChangeQuorumRequest {
	f.T.Helper()
	trust := f.Trust(c)
	candidate := f.Candidate(c, successor, false)
	return f.SignPlan(voterplan.PlanReplacement(trust, f.ID(old), candidate, f.AgentKey, compromised, time.Now()))
}

// ChangeQuorum sends a signed change, and waits for its result.
func (f *Fleet) ChangeQuorum(c *client.Client, req *fleet.ChangeQuorumRequest) {
	f.T.Helper()
	_, err := f.TryChangeQuorum(c, req)
	f.must(err, "change the quorum")
}

// TryChangeQuorum is like ChangeQuorum, for a change that may fail.
func (f *Fleet) TryChangeQuorum(c *client.Client, req *fleet.ChangeQuorumRequest) (*fleet.ChangeQuorumResult, error) {
	var result fleet.ChangeQuorumResult
	err := c.Call(f.T.Context(), "ChangeQuorum", req, &result)
	return &result, err
}

// PlanAndChangeQuorum plans a change and sends it, both with a new client.
func (f *Fleet) PlanAndChangeQuorum(plan func(*client.Client) *fleet.ChangeQuorumRequest) {
	f.T.Helper()
	c := f.Client()
	defer c.Close()
	f.ChangeQuorum(c, plan(c))
}

// RaftVoters returns the sorted names of the voters in a host's Raft configuration, or nil if it has none.
func (f *Fleet) RaftVoters(name string) (voters []string) {
	member := f.Nodes[name].RaftMember()
	if member == nil {
		return nil
	}
	servers, err := member.Raft.Servers()
	if err != nil {
		return nil
	}

	for _, server := range servers {
		for other := range f.Hosts {
			if server.Voter && f.ID(other) == server.ID {
				voters = append(voters, other)
			}
		}
	}
	slices.Sort(voters)
	return voters
}

// VotersAre returns a condition for Await: there is a leader, and its RaftVoters are exactly these.
func (f *Fleet) VotersAre(sortedNames ...string) func() bool {
	return func() bool {
		leader := f.Leader()
		return leader != "" && slices.Equal(f.RaftVoters(leader), sortedNames)
	}
}
