// Package failpoint names the steps of a command's lifecycle, from the operator's request to
// its removal from a host's journal. Tests crash a host at each step to verify the execution
// guarantees.
//
// Components call Reach before or after a step. In production the hook is nil and Reach does
// nothing. Whole-node tests inject a hook, as does a binary built with the "failpoints" tag
// (node/cli). The hook is a parameter rather than a global because a test runs many hosts in
// one process.
//
// The table test over All fails if a point is never reached.
package failpoint

import "fleet/node/fleet"

// Point is a position between two durable or externally visible effects.
type Point string

// The points, in lifecycle order. The leader reaches Propose to Dispatch, Heard, and Received
// to Decided. A relay reaches Relay, Relayed and Forward. The target host reaches the rest.
const (
	Propose   Point = "S1-propose"   // request validated, not yet in the log
	Committed Point = "S1-committed" // request committed, not yet announced

	Dispatch Point = "S2-dispatch" // ticket signed and about to be sent

	Relay   Point = "S3-relay"    // a relay has verified an order
	Relayed Point = "S3-relayed"  // order accepted, not yet forwarded
	Forward Point = "S12-forward" // another host's result is about to be forwarded

	Arrived     Point = "S4-arrived"     // delivery received, not yet verified
	Accept      Point = "S5-accept"      // verified; about to be journaled
	Accepted    Point = "S5-accepted"    // acceptance journaled
	Answer      Point = "S6-answer"      // about to confirm delivery to the leader
	Heard       Point = "S6-heard"       // leader has the confirmation, not yet committed
	Start       Point = "S7-start"       // ready to start; about to be journaled
	Started     Point = "S7-started"     // start journaled
	Exec        Point = "S8-exec"        // about to start a process
	Runs        Point = "S8-runs"        // process started
	Exited      Point = "S9-exited"      // process exited
	Finish      Point = "S10-finish"     // the result is signed; about to be journaled
	Finished    Point = "S10-finished"   // result journaled
	Send        Point = "S11-send"       // result about to be sent to a voter
	Received    Point = "S11-received"   // leader received the result
	Decide      Point = "S13-decide"     // result about to be proposed
	Decided     Point = "S13-decided"    // result committed, not yet acknowledged
	Acknowledge Point = "S14-ack"        // acknowledgment received; about to be journaled
	Known       Point = "S14-known"      // acknowledgment written without fsync; reports are idempotent
	Forget      Point = "S15-forget"     // about to be dropped from the journal
	Forgotten   Point = "S15-forgotten"  // journal rewritten without the command
	Cancel      Point = "cancel"         // a voter's Cancel is about to be journaled
	Cancelled   Point = "cancel-on-disk" // cancellation journaled; no further step starts
)

// All are the points, in order.
var All = []Point{
	Propose, Committed, Dispatch, Relay, Relayed,
	Arrived, Accept, Accepted, Answer, Heard,
	Start, Started, Exec, Runs, Exited, Finish, Finished,
	Forward, Send, Received, Decide, Decided,
	Acknowledge, Known, Forget, Forgotten, Cancel, Cancelled,
}

// Hook is called when a host reaches a point. command is empty if the point is not specific to
// one command. It runs synchronously, possibly with locks held, so it must not call back into
// the host. It can exit the process instead of returning.
type Hook func(p Point, command fleet.CommandID)

// Reach calls the hook, if there is one.
func (h Hook) Reach(p Point, command fleet.CommandID) {
	if h != nil {
		h(p, command)
	}
}
