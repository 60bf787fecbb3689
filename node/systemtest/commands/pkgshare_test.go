package commands

import (
	"testing"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/sim"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/patchspec"
	"fleet/node/ssm"
	"fleet/node/trust/ticket"
)

// A peer serves packages only to a target of an open patch command that names this peer, and only
// for a ticket that a voter signed.
func TestPackagePeerAdmission(t *testing.T) {
	t.Parallel()
	inSimulation(t, 1, 3, func(t *testing.T, f *sim.Fleet, c *client.Client) {
		const peer, target, other = "n2", "n3", "n4"
		time.Sleep(time.Minute) // the hosts learn each other's addresses
		shell := f.Send(c)
		f.AwaitCommand(shell)

		f.Nodes[target].Upgrades.Unconfirmed.Store(true) // keeps the target from starting commands, so the scan stays pending
		req := ssm.SendCommandRequest{
			DocumentName: patchspec.Document, InstanceIds: []string{string(f.ID(target))},
			Parameters: map[string][]string{"Operation": {patchspec.Scan}, "Via": {"gateway=" + string(f.ID(peer))}},
		}
		testcheck.NoError(t, commandbuild.BuiltIn(&req))
		var sent ssm.SendCommandResult
		f.CallWith(c, "SendCommand", req, &sent)

		scan, voter := fleet.CommandID(sent.Command.CommandId), f.Nodes["n1"]
		key := voter.RaftMember().Key
		ask := func(from, to string, command fleet.CommandID, key identity.PrivateKey) error {
			order := ticket.ForCommand(voter.CommittedState().Command(command), voter.Fleet(), voter.Trust().Epoch).Bytes()
			signed := ticket.Signed{Ticket: order, Signatures: []ticket.Signature{ticket.Sign(key, order)}}
			head := rpc.PackageHead{Ticket: signed.Encode(), Package: "no-such-package.all 1"}
			r, err := rpc.MethodFetchPackage.Call(t.Context(), f.Nodes[from].RPC(), rpc.Agent(f.ID(to)), head, nil)
			if err != nil {
				return err
			}
			return r.Close()
		}
		denied := func(what string, err error) {
			t.Helper()
			if fleet.KindOf(err) != fleet.Denied {
				t.Errorf("%s: got %v, want a denial", what, err)
			}
		}

		testcheck.NoError(t, ask(target, peer, scan, key))
		denied("another host's ticket", ask(other, peer, scan, key))
		denied("a peer that the command does not name", ask(target, other, scan, key))
		denied("a ticket that no voter signed", ask(target, peer, scan, f.Nodes[target].Key()))
		denied("another document", ask(target, peer, shell, key))

		testcheck.NoError(t, cancelCommand(f, c, scan))
		time.Sleep(time.Minute)
		f.Nodes[target].Upgrades.Unconfirmed.Store(false)
		f.AwaitCommand(scan)
		denied("a finished command", ask(target, peer, scan, key))
	})
}
