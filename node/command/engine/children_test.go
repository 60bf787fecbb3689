package engine

import (
	"fmt"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/policy"
	"fleet/node/spec/runbook"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

const callChild = "{name: call, action: 'aws:executeAutomation', inputs: {DocumentName: child}}"

// A child run checks its parent for itself: it ends when the parent is stopped or no longer has its step,
// and it runs only the version that the parent pinned.
func TestChildrenAndTheirParents(t *testing.T) {
	twoSteps := book(shell("one", "a", "true"), shell("two", "b", "true"))

	// The number of a version can be used again once its removal is forgotten.
	reuseNumber := func(w *world) {
		w.define("ada", fleet.RunbookType, "child", "")
		w.wait(entry.KeptRemoval + time.Second)
		w.define("ada", "Document", "other", scriptDocument("true"))
		w.define("ada", fleet.RunbookType, "child", twoSteps, runbook.HostAttribute, string(nodeID("v")))
	}
	pin := fleet.DocumentPin{Version: 1, SHA256: fleet.Sum([]byte(twoSteps)).String()}

	scenarios(t, map[string]func(*world){
		"a leader that withholds the parent's record does not undo a stop": func(w *world) {
			w.define("ada", fleet.RunbookType, "child", twoSteps)
			w.runbook("ada", callChild)

			w.signal("ada", entry.SignalV1{Action: fleet.SignalStop, ExecutionId: w.run})
			w.run = fleet.ChildID(w.run, 0, 0)
			w.must(w.result(w.command(), "a", "a", fleet.Success))
			w.step(Input{Execution: w.run})

			if n := len(w.view().AllCommands()); n != 1 {
				w.t.Errorf("got %d commands, want none after the first", n)
			}
		},
		"a snapshot whose parent has no such step": func(w *world) {
			w.define("ada", fleet.RunbookType, "child", twoSteps)
			w.runbook("ada", callChild)
			parent := *w.execution()
			parent.Steps = nil
			w.write(func(txn *state.Txn) { txn.PutExecution(&parent) })

			w.step(Input{Execution: fleet.ChildID(parent.ID, 0, 0)})
			if child := w.view().Execution(fleet.ChildID(parent.ID, 0, 0)); child.Run.Stopping == 0 {
				w.t.Errorf("got the child %+v, want it stopping", child.Execution)
			}
		},
		"a runbook's pin does not pass to other attributes": func(w *world) {
			w.operator("bot", policy.Admin)
			w.define("ada", fleet.RunbookType, "child", twoSteps)
			content := []byte(book(callChild))
			e := &entry.Define{Type: fleet.RunbookType, Contents: [][]byte{content}}
			item := entry.DefineItemV1{Name: "r", SHA256: fleet.Sum(content).String(), Attributes: map[string]string{
				fleet.OwnerAttribute: "bot", runbook.PinnedAttribute: string(w.json(runbook.Pins{"Runbook/child": pin})),
			}}
			e.Authority = w.signed("ada", e.Operation(), entry.DefineV1{Items: []entry.DefineItemV1{item}})
			w.must(e)

			reuseNumber(w)
			w.signal("ada", w.startSignal("r", fleet.RunbookInput{}))
			w.tick(0)
			w.want("Failed: call[] Failed", "runbook child changed after runbook r was stored")
		},
		"nor does a window's": func(w *world) {
			w.define("ada", fleet.RunbookType, "child", twoSteps)
			window := hourly()
			window.Tasks = []task{{Name: "t", Runbook: "child", Pinned: map[string]fleet.DocumentPin{"child": pin}}}
			w.define("ada", fleet.WindowType, "w", string(w.json(window)))

			reuseNumber(w)
			w.signal("ada", entry.SignalV1{Action: fleet.SignalStart, Type: fleet.WindowType, Name: "w"})
			w.step(Input{Execution: w.run})
			w.want("Failed: t[] Failed", "is not pinned")
		},
		"those of a step that has ended are limited": func(w *world) {
			w.define("ada", fleet.RunbookType, "child", book(shell("one", "a", "true")))
			w.runbook("ada", callChild, "{name: hold, action: 'aws:pause', inputs: {}}")
			w.succeed()

			// With these copies, the step has one child too many.
			w.write(func(txn *state.Txn) {
				for n := range entry.KeptChildren {
					child := *txn.Execution(fleet.ChildID(w.run, 0, 0))
					child.ID, child.Steps = fmt.Sprint(n), nil
					child.Key = child.ID
					txn.PutExecution(&child)
				}
			})

			w.wait(entry.KeptAtLeast)
			w.must(&entry.Retire{Stamp: w.stamp()})
			if n := len(w.view().Executions()); n != 1+entry.KeptChildren {
				w.t.Errorf("got %d executions, want the parent and %d children", n, entry.KeptChildren)
			}
		},
	})
}

// The values of a child run can hold anything that its starter may read, so they follow the rules of its
// parent. Being an approver is not enough to read them.
func TestValueReadPermissions(t *testing.T) {
	w := newWorld(t)
	w.role("web", onLabel("web", policy.SendCommand))
	w.role("starter", fleet.AccessRole{Rules: []fleet.AccessRule{{Operations: []string{policy.SignalExecution}, Prefixes: []string{"r"}}}})
	w.operator("bot", "web")
	w.operator("bob", "web")
	w.operator("help", "starter")
	w.operator("eve", "web")
	w.define("ada", fleet.RunbookType, "child", book(approve("eve")))

	check := func(want map[string]bool) {
		t.Helper()
		w.tick(0)
		for who, reads := range want {
			by, err := w.view().Principal(fleet.OperatorName(who), key(who).Public().ID())
			testcheck.NoError(t, err)
			child := &w.view().Execution(fleet.ChildID(w.run, 0, 0)).Execution
			if got := raftfsm.ReadsValues(w.view(), by, child); got != reads {
				t.Errorf("%s reads them: %t, want %t", who, got, reads)
			}
		}
	}

	w.runbook("bob", callChild)
	check(map[string]bool{"ada": true, "bob": true, "help": false, "eve": false})

	// If the runbook has an owner, those who may start it read them.
	w.define("ada", fleet.RunbookType, "r", book(callChild), fleet.OwnerAttribute, "bot")
	w.signal("ada", w.startSignal("r", fleet.RunbookInput{}))
	check(map[string]bool{"bob": false, "help": true, "eve": false})
}
