package sim

// This file sends commands, waits for them, and checks what holds for every command.

import (
	"fmt"
	"slices"
	"time"

	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/ssm"
)

// Send sends a command to every host, without rate control.
func (f *Fleet) Send(c *client.Client) fleet.CommandID {
	f.T.Helper()
	return f.SendPaced(c, "100%", "100%")
}

// TrySend is like Send, for a quorum that may be unable to accept the command.
func (f *Fleet) TrySend(c *client.Client) (fleet.CommandID, error) {
	return f.sendScript(c, "100%", "100%", []string{"*"})
}

// SendPaced sends a rate-controlled command to the named hosts, or by default to every host.
func (f *Fleet) SendPaced(c *client.Client, maxConcurrency, maxErrors string, names ...string) fleet.CommandID {
	f.T.Helper()
	var ids []string
	for _, name := range names {
		ids = append(ids, string(f.Nodes[name].ID()))
	}
	if len(ids) == 0 {
		ids = []string{"*"}
	}

	id, err := f.sendScript(c, maxConcurrency, maxErrors, ids)
	f.must(err, "send a command")
	return id
}

// sendScript sends a shell script, which has a minute to start and a minute to run.
func (f *Fleet) sendScript(c *client.Client, maxConcurrency, maxErrors string, instanceIDs []string) (fleet.CommandID, error) {
	content, _, _ := document.Builtin("AWS-RunShellScript")
	var sent ssm.SendCommandResult
	err := c.Call(f.T.Context(), "SendCommand", ssm.SendCommandRequest{
		DocumentName:     "AWS-RunShellScript",
		DocumentHash:     fleet.Sum(content).String(),
		DocumentHashType: "Sha256",
		Targets:          []ssm.Target{{Key: "InstanceIds", Values: instanceIDs}},
		Parameters:       map[string][]string{"commands": {"true"}, "executionTimeout": {"60"}},
		MaxConcurrency:   maxConcurrency,
		MaxErrors:        maxErrors,
		TimeoutSeconds:   60,
	}, &sent)
	return fleet.CommandID(sent.Command.CommandId), err
}

// SendAndAwaitRunning sets the run time to 50 seconds, sends a command to every host, and waits
// until the voters know that the named hosts run it.
func (f *Fleet) SendAndAwaitRunning(c *client.Client, names ...string) fleet.CommandID {
	f.T.Helper()
	f.SetRunTime(50 * time.Second)
	id := f.Send(c)

	isNotRunning := func(name string) bool { return f.Invocation(id, name).State != fleet.InProgress }
	f.Await(10*time.Minute, fmt.Sprintf("%s is in progress on %v", id, names), func() bool {
		return !slices.ContainsFunc(names, isNotRunning)
	})
	return id
}

// Invocation returns a host's row of a command from any voter, or the zero value. Voters can lag, so
// it prefers a row that is no longer Pending.
func (f *Fleet) Invocation(id fleet.CommandID, name string) (pending fleet.Invocation) {
	for _, n := range f.Nodes {
		v := n.Voter()
		if v == nil {
			continue
		}
		store := v.Store().Snapshot()
		command := store.Command(id)
		if command == nil {
			continue
		}

		for _, row := range store.Invocations(id) {
			if store.Node(command.Targets[row.Index]).Name != name {
				continue
			}
			if row.State != fleet.Pending {
				return row
			}
			pending = row
		}
	}
	return pending
}

// AwaitCommand waits for a command to end, and returns it with its targets' states by host name.
func (f *Fleet) AwaitCommand(id fleet.CommandID) (*fleet.Command, map[string]fleet.InvocationState) {
	f.T.Helper()
	const limit = 20 * time.Minute
	deadline := time.Now().Add(limit)
	for {
		for _, n := range f.Nodes {
			if command, states := f.endedOn(n, id); command != nil {
				return command, states
			}
		}

		if time.Now().After(deadline) {
			f.T.Fatalf("command %s is open or unknown on every voter after %s, want it ended", id, limit)
		}
		time.Sleep(time.Second)
	}
}

// endedOn returns a command and its targets' states, or nil unless n is a voter that knows its end.
func (f *Fleet) endedOn(n *Node, id fleet.CommandID) (*fleet.Command, map[string]fleet.InvocationState) {
	f.T.Helper()
	v := n.Voter()
	if v == nil {
		return nil, nil
	}
	store := v.Store().Snapshot()
	command := store.Command(id)
	if command == nil || command.Open() {
		return nil, nil
	}

	rows := store.Invocations(id)
	if command.History != nil { // the rows have been archived
		var err error
		rows, err = v.StateWriter.History(f.T.Context(), command)
		f.must(err, "read the archived rows of "+string(id))
	}

	states := map[string]fleet.InvocationState{}
	for _, row := range rows {
		name := store.Node(command.Targets[row.Index]).Name
		states[name] = row.State
		if row.State != fleet.Success {
			f.T.Logf("%s on %s: %s %s", id, name, row.State, row.Reason)
		}
	}
	return command, states
}

// CheckInvariants waits for a command that targets every host to end, and checks its guarantees: each
// target has a final state, none ran it twice, and each that reports Success ran it. It returns the
// number of targets in each state.
func (f *Fleet) CheckInvariants(id fleet.CommandID) map[fleet.InvocationState]int {
	f.T.Helper()
	_, states := f.AwaitCommand(id)
	if len(states) != len(f.Hosts) {
		f.T.Errorf("%s has %d targets, want %d", id, len(states), len(f.Hosts))
	}

	counts := map[fleet.InvocationState]int{}
	for name, state := range states {
		counts[state]++
		runs := f.TimesRun(id, name)
		if !state.Final() {
			f.T.Errorf("%s has ended but is %s on %s, want a final state", id, state, name)
		}
		if runs > 1 {
			f.T.Errorf("%s ran %d times on %s, want at most once", id, runs, name)
		}
		if state == fleet.Success && runs != 1 {
			f.T.Errorf("%s reports Success on %s and ran %d times, want once", id, name, runs)
		}
	}
	return counts
}
