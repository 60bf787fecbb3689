package fleet

// This file has the wording of reasons. Nothing in this release depends on it, because each reason
// has a ReasonCode. But voters store them in replicated
// state: see docs/internals/checklists.md before you change one.

import "fleet/node/storedreason"

// Reasons of targets that never started a command.
const (
	ReasonOffline      = "the host was offline when the task started"
	ReasonNotDelivered = "the host was not reached, or did not answer, before the time to deliver was over"
	ReasonNotTaken     = "the host did not take the command before the time to deliver was over; its last answer: "
	ReasonNotAttempted = "delivery was not attempted in time by the current leader: fleet was busy or had no leader"
)

// Reasons for DeliveryTimedOut targets that may have run the command: the host accepted it and
// never reported a result.
const (
	ReasonNotReported    = "the host took the command, but no result came before the command expired"
	ReasonSilentReleased = "its turn came, and the host said nothing before its time was over: it may have run"
	ReasonSilentBegun    = "the host began the command and fell silent: no result came before its time was over"
)

// ReasonAbandoned is for a DeliveryTimedOut target that the leader gave up on; see AbandonOffline.
const ReasonAbandoned = "the host went offline before it reported a result"

// Reasons for Interrupted targets whose hosts left the fleet or were removed while running the
// command. Nothing more is sent to such a host.
const (
	ReasonRemoved  = "the host was removed from the fleet before its result came"
	ReasonReplaced = "the host was replaced by another before its result came"
	ReasonLeft     = "the host left the fleet before its result came"
)

// Reasons of a step in which a success counts as a failure.
const (
	ReasonForged   = "a success in the log is not signed by its host: a voter may be compromised"
	ReasonDoubtful = "an older agent reported success without current package lists; see fleet patch status"
)

// ReasonSkipped is the prefix of the reason for a success in which the steps were skipped.
const ReasonSkipped = "skipped: "

// ReasonNoStepRan is the prefix of the reason for a success in which all of several steps were skipped.
const ReasonNoStepRan = "no step was run here"

// Reasons for Undeliverable targets whose hosts left the fleet or were removed.
const (
	ReasonRemovedBefore  = "the host was removed from the fleet before it was known to have begun the command"
	ReasonReplacedBefore = "the host was replaced by another before it was known to have begun the command"
	ReasonLeftBefore     = "the host left the fleet before it was known to have begun the command"
)

// ReasonOutputCut is part of a result's reason if a background process still held the
// output open when the host stopped reading.
const ReasonOutputCut = "a process that it left running still had its output open: what that prints is lost"

// ReasonUnmatched is appended to the --only patterns that matched no package. Such a run fails
// even if all of its hosts succeeded.
const ReasonUnmatched = " matches nothing on any host"

// ReasonUnreached is the prefix of the explanation for a patch scan that is stale because a
// patch run did not reach the host.
const ReasonUnreached = "not reached by patch run "

// ReasonMayHaveRun ends the rejection of a command that is older than the host's journal.
const ReasonMayHaveRun = ", so it may have run here already"

// ReasonOtherSnapshot is the prefix of the explanation for a patch scan that is stale because its
// snapshot is no longer the current one.
const ReasonOtherSnapshot = "scanned with snapshot "

// Parts of other reasons.
const (
	ReasonFreeze        = "change freeze "
	ReasonNoCanary      = "every host that could be a canary is offline"
	ReasonOutputLost    = "no reachable host has its output"
	ReasonBusy          = "the host is busy with other commands"
	ReasonUnsupported   = "not supported by this version of fleet"
	ReasonNewlyApproved = storedreason.NewlyApprovedPrefix
	ReasonDrained       = storedreason.DrainedPrefix
	ReasonStale         = "stale: "
	ReasonNeedsReboot   = "needs a reboot"
	ReasonSnapshotGap   = "incomplete snapshot: "
	ReasonRecovered     = "the fleet was recovered"
	ReasonLinesRemoved  = "removed: "
	ReasonUpgradeAgent  = ": upgrade it"
)
