package cloneguard

import (
	"context"
	"crypto/tls"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/agent/agenttest"
	"fleet/node/agent/fleetview"
	"fleet/node/agent/hostcert"
	"fleet/node/agent/trustexchange"
	"fleet/node/agent/truststore"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/peer/rpc/rpctest"
	"fleet/node/transport"
)

// The host runs at agenttest.Address. Its data directory may have come from this machine.
const (
	formerIP      = "10.0.0.2"
	formerAddress = formerIP + ":7790"
)

// A fixture is a host with a Guard that has not checked the machine yet.
type fixture struct {
	*agenttest.Host
	t     *testing.T
	guard *Guard
}

func withGuard(t *testing.T, test func(t *testing.T, f fixture)) {
	synctest.Test(t, func(t *testing.T) {
		h := agenttest.New(t)
		store := truststore.New(truststore.Config{Self: h.Self})
		guard := New(Config{
			Self: h.Self, View: h.View, Member: h.Member, Addresses: h.Addresses,
			Credentials: hostcert.New(hostcert.Config{Record: h.Record}),
			Exchange:    trustexchange.New(trustexchange.Config{Self: h.Self, Trust: store}),
			Life:        h.Life, Boot: "this run", Dial: h.Dial, Now: time.Now, Logger: h.Logger,
		})
		test(t, fixture{Host: h, t: t, guard: guard})
	})
}

// serve starts the join endpoint of another machine, which is what a search contacts.
func (f fixture) serve(ip string, certificates transport.Config, cfg enrollment.ServerConfig) {
	cfg.Peers = func() []enrollment.Peer { return nil }
	cfg.Now, cfg.Logger = time.Now, f.Logger
	listener := f.Listen(ip, certificates).Listener(transport.Join)
	f.Run(func(ctx context.Context) error { return enrollment.NewServer(cfg).Serve(ctx, listener) })
}

// startOriginal starts another agent with this host's identity at formerAddress.
func (f fixture) startOriginal() {
	f.serve(formerIP, transport.Config{Agent: f.Self.AgentCert}, enrollment.ServerConfig{Instance: "the original"})
}

// startVoter starts a voter that the host knows. It reports that it has reached this host at formerAddress.
func (f fixture) startVoter() {
	voter, root := agenttest.Voter("ctl1"), f.Self.Info().RootCertificate
	f.ChangeTrust(func(trust *identity.Trust) { trust.Voters = []identity.TrustVoter{voter} })
	testcheck.NoError(f.t, f.Self.Dir().SavePeers([]enrollment.Peer{{Node: voter.Node, Address: "10.0.0.3:7790"}}))

	der, err := identity.IssueQuorum(f.Root, root, voter.Node, voter.Key, time.Now())
	testcheck.NoError(f.t, err)
	cert := identity.TLSCertificate(agenttest.QuorumKey("ctl1"), der, root)
	f.serve("10.0.0.3", transport.Config{Quorum: func() *tls.Certificate { return &cert }}, enrollment.ServerConfig{
		Locate: func(context.Context, fleet.NodeID) string { return formerAddress },
	})
}

// movedAgo is the record of a host that came from formerAddress, and has run here since.
func movedAgo(d time.Duration) enrollment.Machine {
	return enrollment.Machine{Address: agenttest.Address, Changed: time.Now().Add(-d).Unix(), Original: formerAddress}
}

// startProvisional starts a host that has just moved, while the original is off.
func (f fixture) startProvisional() {
	f.SetMachine(movedAgo(0))
	testcheck.NoError(f.t, f.guard.CheckMachine(f.t.Context()))
}

// runGuard runs the Guard as the agent does, until the host stops.
func (f fixture) runGuard() {
	f.Life.Run("cloneguard", f.guard.Run)
	f.t.Cleanup(func() { f.Life.End(nil) })
}

// wantCopy checks that the guard has found a copy, and has recorded that for later starts.
func (f fixture) wantCopy(err error) {
	f.t.Helper()
	if !enrollment.IsCopy(err) {
		f.t.Errorf("got %v, want the error of a copy", err)
	}
	if _, _, err := enrollment.OpenDir(f.Self.Dir().Path()); !enrollment.IsCopy(err) {
		f.t.Errorf("the next start would get %v, want the error of a copy", err)
	}
}

func (f fixture) wantNoCopy(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Errorf("got %q, want the host to run", err)
	}
}

// At startup, a host looks for the original if it has moved. It stops if the original answers.
func TestCopyDoesNotStart(t *testing.T) {
	for name, prepare := range map[string]func(fixture){
		"its address has changed": func(f fixture) {
			f.SetMachine(enrollment.Machine{Address: formerAddress})
			f.startOriginal()
		},
		"it moved less than a day ago": func(f fixture) {
			f.SetMachine(movedAgo(23 * time.Hour))
			f.startOriginal()
		},
		"only its node record has the former address": func(f fixture) {
			record, err := enrollment.SignRecord(f.Issuer.Key, f.Self.ID(), formerAddress, hostcert.Cell, time.Now())
			testcheck.NoError(f.t, err)
			f.guard.cfg.Credentials = hostcert.New(hostcert.Config{Record: record})
			f.SetMachine(enrollment.Machine{})
			f.startOriginal()
		},
		"only a voter reaches the original": func(f fixture) {
			f.SetMachine(enrollment.Machine{Address: formerAddress})
			f.startVoter()
		},
	} {
		t.Run(name, func(t *testing.T) {
			withGuard(t, func(t *testing.T, f fixture) {
				prepare(f)
				f.wantCopy(f.guard.CheckMachine(t.Context()))
			})
		})
	}
}

// A host starts if it has no reason to search, or if no other agent has its identity.
func TestOriginalStarts(t *testing.T) {
	for name, prepare := range map[string]func(fixture){
		"it has not moved, although a copy runs": func(f fixture) {
			f.SetMachine(enrollment.Machine{Address: agenttest.Address})
			f.startVoter()
		},
		"it moved more than a day ago": func(f fixture) {
			f.SetMachine(movedAgo(25 * time.Hour))
			f.startOriginal()
		},
		"it advertises the same address as before": func(f fixture) {
			f.guard.cfg.Advertise = formerAddress
			f.SetMachine(enrollment.Machine{Address: formerAddress})
			f.startOriginal()
		},
		"it has left the fleet": func(f fixture) {
			f.Self.MarkGone(&enrollment.Gone{How: enrollment.GoneLeft})
			f.SetMachine(enrollment.Machine{Address: formerAddress})
			f.startOriginal()
		},
		"the former address is unused": func(f fixture) {
			f.SetMachine(enrollment.Machine{Address: formerAddress})
		},
		"another host has the former address": func(f fixture) {
			f.SetMachine(enrollment.Machine{Address: formerAddress})
			cert := f.AgentCertificate(agenttest.Key("web1"), f.Issuer)
			f.serve(formerIP, transport.Config{Agent: func() *tls.Certificate { return cert }}, enrollment.ServerConfig{})
		},
		"the former address leads back to this agent": func(f fixture) {
			f.SetMachine(enrollment.Machine{Address: formerAddress})
			f.serve(formerIP, transport.Config{Agent: f.Self.AgentCert}, enrollment.ServerConfig{Instance: f.guard.Instance()})
		},
	} {
		t.Run(name, func(t *testing.T) {
			withGuard(t, func(t *testing.T, f fixture) {
				prepare(f)

				f.wantNoCopy(f.guard.CheckMachine(t.Context()))
				if got := f.guard.Warnings(); len(got) != 0 {
					t.Errorf("got the warnings %v, want none on the same machine", got)
				}
			})
		})
	}
}

// A data directory appears on another machine, with the same address.
func TestAnotherMachine(t *testing.T) {
	move := func(f fixture) {
		if here := f.guard.NoteMachine(agenttest.Address); here.System == "" && here.Hardware == "" {
			f.t.Skip("this machine has no ID")
		}
		f.SetMachine(enrollment.Machine{System: "another", Hardware: "another", Address: agenttest.Address})
	}

	t.Run("the original runs", func(t *testing.T) {
		withGuard(t, func(t *testing.T, f fixture) {
			move(f)
			f.startVoter()

			f.wantCopy(f.guard.CheckMachine(t.Context()))
		})
	})

	t.Run("the original is off", func(t *testing.T) {
		withGuard(t, func(t *testing.T, f fixture) {
			move(f)

			f.wantNoCopy(f.guard.CheckMachine(t.Context()))
			if got := f.guard.Provisional(); got == nil || got.Original != agenttest.Address {
				t.Errorf("got the move %+v, want one from %s", got, agenttest.Address)
			}
		})
	})
}

// A clone often boots without a network, so it searches again before its first connection.
func TestFirstConnectionWaitsForSearch(t *testing.T) {
	peer := identity.Peer{Node: agenttest.ID("web1")}

	t.Run("the original has appeared", func(t *testing.T) {
		withGuard(t, func(t *testing.T, f fixture) {
			f.startProvisional()
			f.startVoter()

			// The host's connections to itself prove nothing about the network.
			f.wantNoCopy(f.guard.AwaitSearch(identity.Peer{Node: f.Self.ID()}))

			f.wantCopy(f.guard.AwaitSearch(peer))
			f.wantCopy(f.Life.Err())
		})
	})

	t.Run("only the first connection searches", func(t *testing.T) {
		withGuard(t, func(t *testing.T, f fixture) {
			f.startProvisional()
			f.wantNoCopy(f.guard.AwaitSearch(peer))

			f.startOriginal()
			f.wantNoCopy(f.guard.AwaitSearch(peer))
		})
	})
}

// A host that has moved keeps looking, because the original is often off while it is cloned.
func TestRunningCopyStops(t *testing.T) {
	for name, reveal := range map[string]func(fixture){
		"the original returns": fixture.startOriginal,
		"a voter reports it":   func(f fixture) { f.View.SetLastReply(&fleetview.Reply{Clones: []string{"10.0.0.5:7790"}}) },
	} {
		t.Run(name, func(t *testing.T) {
			withGuard(t, func(t *testing.T, f fixture) {
				f.startProvisional()
				f.runGuard()
				time.Sleep(time.Minute)
				f.wantNoCopy(f.Life.Err())

				reveal(f)
				time.Sleep(time.Minute)

				f.wantCopy(f.Life.Err())
			})
		})
	}
}

// A running host answers the voters' calls itself, so it must not take their report for the original.
func TestRunningHostDoesNotAskVoters(t *testing.T) {
	withGuard(t, func(t *testing.T, f fixture) {
		f.startProvisional()
		f.startVoter()

		f.runGuard()
		time.Sleep(10 * searchEvery)

		f.wantNoCopy(f.Life.Err())
	})
}

// The host warns while it may be a clone. After a day, or once the move is confirmed, it is the original.
func TestProvisionalPeriodEnds(t *testing.T) {
	for name, end := range map[string]func(fixture){
		"a day passes":          func(fixture) { time.Sleep(time.Minute) },
		"the move is confirmed": func(f fixture) { f.SetMachine(enrollment.Machine{Address: agenttest.Address}) },
	} {
		t.Run(name, func(t *testing.T) {
			withGuard(t, func(t *testing.T, f fixture) {
				f.SetMachine(movedAgo(enrollment.ProvisionalTime - time.Minute))
				testcheck.NoError(t, f.guard.CheckMachine(t.Context()))
				f.runGuard()
				if got := f.guard.Warnings(); len(got) != 1 {
					t.Errorf("got the warnings %v, want one about the move", got)
				}

				end(f)
				time.Sleep(5 * searchEvery)
				f.startOriginal()
				time.Sleep(5 * searchEvery)

				f.wantNoCopy(f.Life.Err())
				if got := f.guard.Warnings(); len(got) != 0 {
					t.Errorf("got the warnings %v, want none", got)
				}
			})
		})
	}
}

// A voter vouches for an original only if it is registered and answers. Otherwise a moved host would stop.
func TestLocate(t *testing.T) {
	withGuard(t, func(t *testing.T, f fixture) {
		wantLocated := func(name, want string) {
			t.Helper()
			if got := f.guard.Locate(t.Context(), agenttest.ID(name)); got != want {
				t.Errorf("located %s at %q, want %q", name, got, want)
			}
		}
		var network rpctest.Net
		for _, name := range []string{"running", "unregistered"} {
			network.Serve(t, agenttest.ID(name), func(s *rpc.Server) {
				rpc.MethodTrust.Handle(s, func(_ context.Context, _ identity.Peer, req *rpc.TrustRequest) (*rpc.TrustResponse, error) {
					return &rpc.TrustResponse{Trust: req.Trust}, nil
				})
			})
		}
		wantLocated("running", "") // this host is not a member yet

		f.Follow()
		f.Member().RPC = network.Client(t, identity.Peer{Role: fleet.RoleQuorum, Node: f.Self.ID()})
		f.Enroll("running", "10.0.0.7:7790")
		f.Enroll("off", "10.0.0.8:7790")

		wantLocated("running", "10.0.0.7:7790")
		wantLocated("off", "")
		wantLocated("unregistered", "")
	})
}
