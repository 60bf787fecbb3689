package hosts

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node"
	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/failpoint"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/sessions"
	"fleet/node/sim"
	"fleet/node/spec/policy"
	"fleet/node/ssm"
	"fleet/node/system/process"
)

// simulateLogins replaces a session's login process with a stub that reports readiness
// immediately. The agent waits for that report on a real socket, and virtual time cannot
// advance during the wait. The stub runs until it is killed or testEnded is closed.
func simulateLogins(killed *atomic.Bool, testEnded <-chan struct{}) func(string, *node.Config) {
	return func(_ string, c *node.Config) {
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

// The holder of a lease opens a session, and then loses the permission in one of several ways. The session
// must end within 30 seconds. Its processes are killed too, unless the lease merely expired.
func TestSessionEndsWithItsPermission(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	const leaseTime, limit = 5 * time.Minute, 30 * time.Second
	type scene struct {
		*sim.Fleet
		admin, parent *client.Client
		lease         fleet.CreateLeaseRequest
	}

	for name, withdraw := range map[string]func(s *scene){
		"lease expires": func(s *scene) { time.Sleep(time.Until(time.Unix(s.lease.Until, 0))) },
		"lease is revoked": func(s *scene) {
			s.CallWith(s.parent, "RevokeLease", fleet.RevokeLeaseRequest{Name: s.lease.Name, PublicKey: s.lease.PublicKey}, nil)
		},
		"parent is removed": func(s *scene) {
			s.CallWith(s.admin, "DeleteOperator", fleet.DeleteOperatorRequest{Name: "parent"}, nil)
		},
		"role is narrowed": func(s *scene) {
			rule := sim.WebRule(policy.StartSession)
			rule.Accounts = []string{"deploy"}
			s.PutRole(s.admin, "web", rule)
		},
		"host loses the label": func(s *scene) {
			s.CallWith(s.admin, "RemoveTagsFromResource", ssm.RemoveTagsFromResourceRequest{
				ResourceType: "ManagedInstance", ResourceId: string(s.ID("n2")), TagKeys: []string{"role"}}, nil)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var killed atomic.Bool
				s := &scene{Fleet: sim.NewWith(t, 1, 1, sim.Options{Configure: simulateLogins(&killed, t.Context().Done())})}
				defer s.StopAll()
				s.admin = s.Client()
				defer s.admin.Close()

				s.LabelAsWeb(s.admin, "n2")
				s.PutRole(s.admin, "web", sim.WebRule(policy.StartSession))
				s.parent = s.NewPrincipal("parent", func(public []byte) {
					req := fleet.CreateOperatorRequest{Name: "parent", PublicKey: public, May: []string{"*"}}
					s.CallWith(s.admin, "CreateOperator", req, nil)
				})
				defer s.parent.Close()
				holder := s.NewPrincipal("ci", func(public []byte) {
					s.lease = fleet.CreateLeaseRequest{
						Name: "ci", PublicKey: public, Roles: []string{"web"}, Until: time.Now().Add(time.Minute).Unix(),
					}
					s.CallWith(s.parent, "CreateLease", s.lease, nil)
				})
				defer holder.Close()

				session, err := sessions.Open(t.Context(), holder, "n2", sessions.Options{Dial: s.OperatorHost.DialContext, Now: time.Now})
				testcheck.NoError(t, err)
				conn, err := session.Client(t.Context(), func(error) {})
				testcheck.NoError(t, err)
				defer conn.Close()
				closed := make(chan error, 1)
				go func() { closed <- conn.Wait() }()
				running := func() bool { return s.Nodes["n1"].Voter().Store().Command(session.ID).Open() }

				// Renewing the lease keeps the session open.
				s.lease.Until = time.Now().Add(leaseTime).Unix()
				s.CallWith(s.parent, "CreateLease", s.lease, nil)
				time.Sleep(leaseTime / 2) // well past the first expiry
				if len(closed) > 0 || !running() {
					t.Fatalf("connection closed: %t, running on the host: %t; want an open session under the renewed lease",
						len(closed) > 0, running())
				}

				withdraw(s)
				time.Sleep(limit)
				if len(closed) == 0 || running() {
					t.Errorf("after %s: connection closed: %t, running on the host: %t; want the session ended",
						limit, len(closed) > 0, running())
				}
				if want := name != "lease expires"; killed.Load() != want {
					t.Errorf("its processes were killed: %t, want %t", killed.Load(), want)
				}
			})
		})
	}
}

// A role that excludes voters also excludes a host that is only eligible, because that host has the
// quorum's log and keys.
func TestRoleExcludesEligibleHost(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 1, 2)
		defer f.StopAll()
		admin := f.Client()
		defer admin.Close()
		f.LabelAsWeb(admin, "n1", "n2", "n3")
		rule := sim.WebRule("SendCommand")
		f.PutRole(admin, "web", rule)
		holder := f.NewPrincipal("oncall", func(public []byte) {
			f.CallWith(admin, "PutOperator", fleet.PutOperatorRequest{Name: "oncall", PublicKey: public, Roles: []string{"web"}}, nil)
		})
		defer holder.Close()

		wantTargets := func(want ...string) {
			t.Helper()
			_, states := f.AwaitCommand(f.Send(holder))
			if len(states) != len(want) || slices.ContainsFunc(want, func(name string) bool { return states[name] != fleet.Success }) {
				t.Errorf("got %v, want successes on %v", states, want)
			}
		}
		wantTargets("n2", "n3")

		makeEligible(f, admin, "n2")
		if role := f.Nodes["n2"].FleetView.Role(); role != fleet.RoleNameEligible {
			t.Fatalf("n2 is %s, want %s", role, fleet.RoleNameEligible)
		}
		_, err := f.TrySend(holder)
		testcheck.Error(t, err, fleet.Denied, "on n2: it is eligible to vote")
		_, err = sessions.Open(t.Context(), holder, "n2", sessions.Options{Dial: f.OperatorHost.DialContext, Now: time.Now})
		testcheck.Error(t, err, fleet.Denied, "on n2: role web excludes voters")

		// The host gets its label only after the leader has first checked the command.
		unlabel := ssm.RemoveTagsFromResourceRequest{
			ResourceType: "ManagedInstance", ResourceId: string(f.ID("n2")), TagKeys: []string{"role"},
		}
		f.CallWith(admin, "RemoveTagsFromResource", unlabel, nil)
		wantTargets("n3")
		f.OnFailpoint(func(_ string, p failpoint.Point, _ fleet.CommandID) {
			if p == failpoint.Propose {
				f.LabelAsWeb(admin, "n2")
			}
		})
		_, err = f.TrySend(holder)
		testcheck.Error(t, err, fleet.Denied, "on n2: it is eligible to vote")
		f.OnFailpoint(nil)

		rule.Voters = true
		f.PutRole(admin, "web", rule)
		wantTargets("n1", "n2", "n3")
	})
}
