package fleet

// This file has the warnings that status reports carry, and the codes that callers test for.

// Warning describes a current or upcoming problem and its remedy.
type Warning struct {
	Code    string `json:"Code"`    // stable one-word identifier
	Message string `json:"Message"` // human-readable
	Remedy  string `json:"Remedy"`  // a command to type, or what to change

	Subject string `json:"Subject,omitempty"` // the name of the one host or object that it is about
}

// WarnCloned is the code of the warning that several hosts use the same node identity.
const WarnCloned = "ClonedIdentity"

// WarnMachineChanged is the code of the warning that a host recently ran on another machine.
const WarnMachineChanged = "MachineChanged"

// WarnTimeAhead is the code of the warning that the fleet's time is ahead of the
// clock of a voter.
const WarnTimeAhead = "FleetTimeAhead"

// WarnUnstable is the code of the warning that an agent restarts repeatedly.
const WarnUnstable = "Unstable"

// UnstableStarts is the number of starts within ten minutes that triggers WarnUnstable.
const UnstableStarts = 5

// ClonedRemedy is the remedy for WarnCloned.
const ClonedRemedy = "on the copy, run fleet uninstall --purge, then fleet join; until then, neither machine receives commands"

// WarnQuorumStore is the code of the warning that a quorum member does not vote because its
// Raft store is unusable.
const WarnQuorumStore = "QuorumStoreRefused"
