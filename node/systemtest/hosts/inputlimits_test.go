package hosts

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/sim"
	"fleet/node/ssm"
)

// TestHugeTextIsRefusedAtTheEdge checks that oversized input from operators and hosts is
// rejected before it is committed, and leaves the voters' state unchanged.
func TestHugeTextIsRefusedAtTheEdge(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 1, 1)
		defer f.StopAll()
		c := f.Client()
		defer c.Close()

		agent := f.Nodes["n2"]
		huge := strings.Repeat("x", 64<<10)
		many := func(n int) []ssm.Tag {
			var tags []ssm.Tag
			for i := range n {
				tags = append(tags, ssm.Tag{Key: fmt.Sprintf("key%d", i), Value: "v"})
			}
			return tags
		}

		code, err := identity.NewCode()
		testcheck.NoError(t, err)
		key := code.Key().Public()
		var made ssm.CreateActivationResult
		f.CallWith(c, "CreateActivation", ssm.CreateActivationRequest{RegistrationLimit: 1, PublicKey: key[:]}, &made)
		m := f.Nodes["n1"].Voter()
		before := m.Store().Audit().Seq

		tag := func(tags ...ssm.Tag) any {
			return ssm.AddTagsToResourceRequest{ResourceType: "ManagedInstance", ResourceId: string(agent.ID()), Tags: tags}
		}
		for what, call := range map[string]struct {
			operation string
			req       any
		}{
			"a key of 64 KiB":       {"AddTagsToResource", tag(ssm.Tag{Key: huge, Value: "v"})},
			"a value of 64 KiB":     {"AddTagsToResource", tag(ssm.Tag{Key: "k", Value: huge})},
			"1,000 keys":            {"AddTagsToResource", tag(many(1000)...)},
			"a million keys":        {"AddTagsToResource", tag(many(1_000_000)...)},
			"a node name of 64 KiB": {"RenameNode", fleet.RenameNodeRequest{InstanceId: string(agent.ID()), Name: huge}},
			"a target of 64 KiB":    {"PutTarget", fleet.PutTargetRequest{Name: fleet.TargetName(huge), NodeSet: "x"}},
			"an operator of 64 KiB": {"CreateOperator", fleet.CreateOperatorRequest{Name: huge, PublicKey: key[:], May: []string{"*"}}},
			"an activation's huge label": {"CreateActivation", ssm.CreateActivationRequest{
				RegistrationLimit: 1, PublicKey: key[:], Tags: []ssm.Tag{{Key: huge, Value: "v"}},
			}},
			"an activation's huge name": {"CreateActivation", ssm.CreateActivationRequest{
				RegistrationLimit: 1, PublicKey: key[:], DefaultInstanceName: huge,
			}},
		} {
			err := c.Call(t.Context(), call.operation, call.req, nil)
			if kind := fleet.KindOf(err); kind != fleet.Invalid && kind != fleet.TooLarge {
				t.Errorf("%s: got %v, want Invalid or TooLarge", what, err)
			}
			if err != nil && len(err.Error()) > 1000 {
				t.Errorf("%s: the error has %d bytes, want at most 1000", what, len(err.Error()))
			}
		}

		// Hosts supply text too: a name when they join, and fields in heartbeats.
		token := identity.JoinToken{
			Root: fleet.Sum(agent.Self.Info().RootKey), Activation: fleet.ActivationID(made.ActivationId), Code: code,
			Addresses: []string{f.Address("n1")},
		}
		if _, err := enrollment.Join(t.Context(), enrollment.JoinOptions{
			DataDir: f.DataDir("n3"), Token: token, NodeName: huge, Advertise: "10.0.0.3:7790", Now: f.Nodes["n1"].Config.Now,
			Dial: f.Net.Host("10.0.0.3").DialContext,
		}); err == nil {
			t.Error("a host joined with a name of 64 KiB, want an error")
		}

		to := rpc.QuorumHost(f.Nodes["n1"].ID())
		for what, req := range map[string]*rpc.HeartbeatRequest{
			"a version of 64 KiB": {Version: huge},
			"a boot of 64 KiB":    {Boot: huge},
			"a warning of 2 KiB":  {Warnings: []string{huge[:2<<10]}},
			"100 warnings":        {Warnings: make([]string, 100)},
		} {
			_, err := rpc.MethodHeartbeat.Call(t.Context(), agent.RPC(), to, req)
			if kind := fleet.KindOf(err); kind != fleet.Invalid && kind != fleet.TooLarge {
				t.Errorf("%s: got %v, want Invalid or TooLarge", what, err)
			}
		}

		// Every change writes an audit line, so nothing changed if the only new lines are short
		// records of the rejections.
		m.Notes().Wait(t.Context())
		refusals := 0
		testcheck.NoError(t, m.Trail().Read(t.Context(), before+1, m.Store().Audit().Seq, func(_ uint64, line []byte) error {
			refusals++
			var r fleet.AuditRecord
			if json.Unmarshal(line, &r) != nil || r.Voter == "" || r.Outcome == fleet.OutcomeSuccess {
				t.Errorf("got the audit line %.2000s, want a voter's record of a refusal", line)
			}
			if len(line) > 1000 {
				t.Errorf("the audit line %.2000s has %d bytes, want at most 1000", line, len(line))
			}
			return nil
		}))
		if refusals == 0 {
			t.Error("the audit trail has no new lines, want the refusals")
		}
	})
}
