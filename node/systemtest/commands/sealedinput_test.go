package commands

import (
	"strings"
	"testing"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/run"
	"fleet/node/operator/targets"
	"fleet/node/peer/rpc"
	"fleet/node/sim"
	"fleet/node/spec/policy"
	"fleet/node/ssm"
)

// newOperator returns a client that verifies the voters, as sealing requires.
func newOperator(f *sim.Fleet, name, role string) *client.Client {
	return f.NewPrincipal(name, func(key []byte) {
		f.Call("PutOperator", fleet.PutOperatorRequest{Name: name, PublicKey: key, Roles: []string{role}}, nil)
	})
}

// sendSealed sends a script with input, and returns the command as a reader sees it.
func sendSealed(f *sim.Fleet, c *client.Client, o run.Options, hosts string) ssm.Command {
	f.T.Helper()
	must := func(err error) {
		f.T.Helper()
		if err != nil {
			f.T.Fatal(err)
		}
	}
	ctx := f.T.Context()

	command, err := run.Shell(run.Script{Text: "cat >/srv/tls.key", Input: []byte("the key")}, o)
	must(err)
	selection, err := targets.Resolve(ctx, c, targets.Selector{Sets: []string{hosts}})
	must(err)
	_, err = command.Bind(ctx, c, selection)
	must(err)
	sent, err := command.Send(ctx, c)
	must(err)
	detail, err := run.Describe(ctx, c, fleet.CommandID(sent.CommandId))
	must(err)
	return detail.Command
}

// Everyone who may read a command has its ciphertext. It opens only for the same script, account and signer.
func TestCopiedInputDoesNotOpen(t *testing.T) {
	t.Parallel()
	sim.Run(t, 3, 2, sim.Options{}, func(f *sim.Fleet) {
		c := newOperator(f, "ada", policy.Admin)
		defer c.Close()
		f.LabelAsWeb(c, "n5")
		f.PutRole(c, "web", sim.WebRule(policy.SendCommand))
		other := newOperator(f, "kim", "web")
		defer other.Close()

		original := sendSealed(f, c, run.Options{}, "n4")
		for _, tt := range []struct {
			name          string
			by            *client.Client
			script, runAs string
			opens         bool
		}{
			{"the signer repeats it", c, "cat >/srv/tls.key", "", true},
			{"another script", c, "cat", "", false},
			{"another account", c, "cat >/srv/tls.key", "root", false},
			{"another signer", other, "cat >/srv/tls.key", "", false},
		} {
			parameters := map[string][]string{"commands": {tt.script}, fleet.InputParameter: original.Parameters[fleet.InputParameter]}
			copied, err := run.BuiltIn(fleet.ScriptDocument, parameters, run.Options{User: tt.runAs})
			if err != nil {
				f.T.Fatal(err)
			}
			results, err := copied.Run(f.T.Context(), tt.by, targets.Selector{Sets: []string{"n5"}})
			if err != nil {
				f.T.Fatalf("%s: %v", tt.name, err)
			}

			result := results[0]
			refused := strings.Contains(result.Reason, "the input was sealed for another command or another sender")
			if ran := result.Status == "Success"; ran != tt.opens || refused == tt.opens {
				f.T.Errorf("%s: %s (%s), want opens to be %t", tt.name, result.Status, result.Reason, tt.opens)
			}
		}
	})
}

func TestInputKeyIsOnlyForUnfinishedTargets(t *testing.T) {
	t.Parallel()
	sim.Run(t, 3, 2, sim.Options{}, func(f *sim.Fleet) {
		c := newOperator(f, "ada", policy.Admin)
		defer c.Close()
		f.SetRunTime(50 * time.Second)
		id := fleet.CommandID(sendSealed(f, c, run.Options{}, "n4").CommandId)

		wantAnswer := func(when, host string, want bool) {
			_, err := rpc.MethodInputKey.Call(f.T.Context(), f.Nodes[host].RPC(), rpc.QuorumHost(f.ID("n1")), &rpc.InputKeyRequest{Command: id})
			if want && err != nil || !want && fleet.KindOf(err) != fleet.Denied {
				f.T.Errorf("%s, %s got %v, want the key: %t", when, host, err, want)
			}
		}
		wantAnswer("while it runs", "n4", true)
		wantAnswer("while it runs", "n5", false)
		f.AwaitCommand(id)
		wantAnswer("after its end", "n4", false)
	})
}

// Hosts that start after the leader has crashed get the key from another voter.
func TestInputOutlivesTheLeader(t *testing.T) {
	t.Parallel()
	sim.Run(t, 3, 2, sim.Options{}, func(f *sim.Fleet) {
		c := newOperator(f, "ada", policy.Admin)
		defer c.Close()
		id := fleet.CommandID(sendSealed(f, c, run.Options{Concurrency: "1"}, "n[4-5]").CommandId)

		f.Crash(f.AwaitLeader())

		if _, states := f.AwaitCommand(id); states["n4"] != fleet.Success || states["n5"] != fleet.Success {
			f.T.Errorf("got %v, want both hosts to succeed", states)
		}
	})
}
