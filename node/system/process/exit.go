package process

// This file defines the result of a child: its exit status, the limits that it hit, and what happened
// to its output.

import "fleet/node/fleet"

// Exit describes how a child exited.
type Exit struct {
	Code   int // exit code; 128 + signal when a signal ended it; -1 when it did not end
	Signal int // the signal that ended it, else 0

	TimedOut  bool // Spec.Timeout passed and the tree was killed
	Cancelled bool // the context ended first and the tree was killed

	// Survivors is the number of processes still alive killTimeout after SIGKILL (in
	// uninterruptible sleep).
	Survivors int

	// The number of processes killed for exceeding Limits.Memory, and of new processes and threads
	// rejected by Limits.Tasks.
	MemoryKills  uint64
	TasksRefused uint64

	// Overrun is set if the child exited after reaching Limits.Tasks, and its remaining processes
	// were killed.
	Overrun bool

	// Uncontained is the error, if any, that prevented placing the child in a cgroup.
	Uncontained string

	// Unbound describes the cgroup limits that could not be set, if any.
	Unbound string

	// Held is set if descendants still had the output open after the drain period. Their later
	// output is lost.
	Held bool

	Output error `msgpack:"-"` // the first error of Spec.Stdout or Spec.Stderr

	Stdout, Stderr Printed // set only for a child with a keeper
}

// Printed is the size and digest of a whole output stream after masking, including any truncated part.
type Printed struct {
	Total  uint64
	Digest fleet.Digest
	Tail   string `msgpack:",omitempty"` // the last bytes of the truncated part
	Masked bool   `msgpack:",omitempty"` // one of Spec.Secrets was replaced
}

// MaxTail limits Printed.Tail, in bytes.
const MaxTail = 16 << 10
