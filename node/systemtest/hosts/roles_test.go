package node

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/failpoint"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/definitions"
	"fleet/node/operator/sessions"
	"fleet/node/protocol/voterplan"
	"fleet/node/spec/policy"
	"fleet/node/ssm"
	"fleet/node/system/process"
)

// simulateLogins replaces a session's login process with a stub that reports readiness
// immediately. The agent waits for that report on a real socket, and virtual time cannot
// advance during the wait. The stub runs until it is killed or testEnded is closed.
func simulateLogins(killed *atomic.Bool, testEnded <-chan struct{}) func(string, *Config) {
	return func(_ string, c *Config) {
		c.Starter = func(ctx context.Context, spec process.Spec) (process.Exit, error) {
			if _, err := spec.Stdin.Write([]byte{0}); err != nil {
				return process.Exit{}, err
			}
			select {
			case <-ctx.Done():
				killed.Store(true)
			case <-testEnded:
			}
			return process.Exit{Cancelled: true}, nil
		}
	}
}

// webRule allows operations on the hosts with the label role=web, except voters.
func webRule(operations ...string) fleet.AccessRule {
	return fleet.AccessRule{Operations: operations, Labels: map[string]string{"role": "web"}}
}

func (b *simulation) putRole(c *client.Client, name string, rules ...fleet.AccessRule) {
	b.t.Helper()
	change := definitions.NewVersion(name, policy.Encode(&fleet.AccessRole{Rules: rules}), nil)
	_, err := definitions.Put(b.t.Context(), c, fleet.RoleType, []client.Change{change}, nil)
	testcheck.NoError(b.t, err)
}

func (b *simulation) labelWeb(c *client.Client, names ...string) {
	b.t.Helper()
	for _, name := range names {
		b.mustCall(c, "AddTagsToResource", ssm.AddTagsToResourceRequest{
			ResourceType: "ManagedInstance", ResourceId: string(b.id(name)), Tags: []ssm.Tag{{Key: "role", Value: "web"}}}, nil)
	}
}

// newPrincipal generates a key, passes it to register, and connects with it under the given name.
func (b *simulation) newPrincipal(name string, register func(public []byte)) *client.Client {
	b.t.Helper()
	key, err := identity.GenerateKey()
	testcheck.NoError(b.t, err)
	public := key.Public()
	register(public[:])
	cred := b.cred
	cred.Operator, cred.Key = fleet.OperatorName(name), key
	c, err := client.Open(b.t.Context(), cred, client.Options{Dial: b.host.DialContext, Now: b.clock(operators), KeepTrust: func(fleet.PublicKey, *identity.Trust) {}})
	testcheck.NoError(b.t, err)
	return c
}

func TestSessionEndsWithItsPermission(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	const leaseTime, limit = 5 * time.Minute, 30 * time.Second
	type scene struct {
		*simulation
		admin, parent *client.Client
		lease         fleet.CreateLeaseRequest
	}
	for name, withdraw := range map[string]func(s *scene){
		"lease expires": func(s *scene) { time.Sleep(time.Until(time.Unix(s.lease.Until, 0))) },
		"lease is revoked": func(s *scene) {
			s.mustCall(s.parent, "RevokeLease", fleet.RevokeLeaseRequest{Name: s.lease.Name, PublicKey: s.lease.PublicKey}, nil)
		},
		"parent is removed": func(s *scene) {
			s.mustCall(s.admin, "DeleteOperator", fleet.DeleteOperatorRequest{Name: "parent"}, nil)
		},
		"role is narrowed": func(s *scene) {
			rule := webRule(policy.StartSession)
			rule.Accounts = []string{"deploy"}
			s.putRole(s.admin, "web", rule)
		},
		"host loses the label": func(s *scene) {
			s.mustCall(s.admin, "RemoveTagsFromResource", ssm.RemoveTagsFromResourceRequest{
				ResourceType: "ManagedInstance", ResourceId: string(s.id("n2")), TagKeys: []string{"role"}}, nil)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var killed atomic.Bool
				s := &scene{simulation: newSimulationWith(t, 1, 1, simulationOptions{config: simulateLogins(&killed, t.Context().Done())})}
				defer s.stopAll()
				s.admin = s.client()
				defer s.admin.Close()
				s.labelWeb(s.admin, "n2")
				s.putRole(s.admin, "web", webRule(policy.StartSession))
				s.parent = s.newPrincipal("parent", func(public []byte) {
					s.mustCall(s.admin, "CreateOperator", fleet.CreateOperatorRequest{Name: "parent", PublicKey: public, May: []string{"*"}}, nil)
				})
				defer s.parent.Close()
				holder := s.newPrincipal("ci", func(public []byte) {
					s.lease = fleet.CreateLeaseRequest{Name: "ci", PublicKey: public, Roles: []string{"web"}, Until: time.Now().Add(time.Minute).Unix()}
					s.mustCall(s.parent, "CreateLease", s.lease, nil)
				})
				defer holder.Close()

				session, err := sessions.Open(t.Context(), holder, "n2", sessions.Options{Dial: s.host.DialContext, Now: time.Now})
				testcheck.NoError(t, err)
				conn, err := session.Client(t.Context(), func(error) {})
				testcheck.NoError(t, err)
				defer conn.Close()
				closed := make(chan error, 1)
				go func() { closed <- conn.Wait() }()
				running := func() bool { return s.nodes["n1"].voter.Load().Store().Command(session.ID).Open() }

				s.lease.Until = time.Now().Add(leaseTime).Unix()
				s.mustCall(s.parent, "CreateLease", s.lease, nil)
				time.Sleep(leaseTime / 2) // well past the first expiry
				if len(closed) > 0 || !running() {
					t.Fatal("the session ended although its lease was renewed")
				}
				withdraw(s)
				time.Sleep(limit)
				if len(closed) == 0 || running() {
					t.Errorf("after %s: connection closed: %t, still running on the host: %t", limit, len(closed) > 0, running())
				}
				if want := name != "lease expires"; killed.Load() != want {
					t.Errorf("its processes were killed: %t, want %t", killed.Load(), want)
				}
			})
		})
	}
}

func TestRoleExcludesEligibleHost(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newSimulation(t, 1, 2)
		defer b.stopAll()
		admin := b.client()
		defer admin.Close()
		b.labelWeb(admin, "n1", "n2", "n3")
		rule := webRule("SendCommand")
		b.putRole(admin, "web", rule)
		holder := b.newPrincipal("oncall", func(public []byte) {
			b.mustCall(admin, "PutOperator", fleet.PutOperatorRequest{Name: "oncall", PublicKey: public, Roles: []string{"web"}}, nil)
		})
		defer holder.Close()
		wantTargets := func(want ...string) {
			t.Helper()
			_, states := b.await(b.mustSend(holder))
			if len(states) != len(want) || slices.ContainsFunc(want, func(name string) bool { return states[name] != fleet.Success }) {
				t.Errorf("got %v, want successes on %v", states, want)
			}
		}
		wantTargets("n2", "n3")

		b.mustChange(admin, b.sign(voterplan.PlanAddition(b.trust(admin), [][]byte{b.candidate(admin, "n2", false)}, b.keyOf)))
		if role := b.nodes["n2"].fleetView.Role(); role != fleet.RoleNameEligible {
			t.Fatalf("n2 is %s", role)
		}
		_, err := b.send(holder)
		testcheck.Error(t, err, fleet.Denied, "on n2: it is eligible to vote")
		_, err = sessions.Open(t.Context(), holder, "n2", sessions.Options{Dial: b.host.DialContext, Now: time.Now})
		testcheck.Error(t, err, fleet.Denied, "on n2: role web excludes voters")

		// The host gets its label only after the leader has first checked the command.
		unlabel := ssm.RemoveTagsFromResourceRequest{ResourceType: "ManagedInstance", ResourceId: string(b.id("n2")), TagKeys: []string{"role"}}
		b.mustCall(admin, "RemoveTagsFromResource", unlabel, nil)
		wantTargets("n3")
		b.onFailpoint(func(_ string, p failpoint.Point, _ fleet.CommandID) {
			if p == failpoint.Propose {
				b.labelWeb(admin, "n2")
			}
		})
		_, err = b.send(holder)
		testcheck.Error(t, err, fleet.Denied, "on n2: it is eligible to vote")
		b.onFailpoint(nil)

		rule.Voters = true
		b.putRole(admin, "web", rule)
		wantTargets("n1", "n2", "n3")
	})
}
