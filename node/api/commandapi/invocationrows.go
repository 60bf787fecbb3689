package commandapi

// This file iterates over invocations. An invocation is the run of one command on one host,
// identified by the host's index in Command.Targets. It is read from the replicated state or, once
// the command is archived (Command.History), from a file that can be unavailable.

import (
	"context"
	"iter"
	"slices"

	"fleet/node/api/scope"
	"fleet/node/fleet"
	"fleet/raftfsm/state"
)

// row is one target of one command.
type row struct {
	cmd        *fleet.Command
	inv        *fleet.Invocation
	archiveErr error // set if the archived result cannot be read; inv then has only its Index

	readsOutput bool // the caller may read the output
}

// newRow returns an invocation as the caller may read it.
func newRow(sc *scope.Scope, cmd *fleet.Command, inv *fleet.Invocation) row {
	r := row{cmd: cmd, inv: inv}
	r.readsOutput = sc.ReadsOutput(cmd, r.node())
	if inv.Reason != "" && sc.HidesReason(cmd, r.node(), inv.State.Details()) {
		r.inv = new(*inv)
		r.inv.Reason = fleet.HiddenOutput
	}
	return r
}

// status returns the SSM status, or "" if it is unknown.
func (r row) status() string {
	if r.archiveErr != nil {
		return ""
	}
	return r.inv.State.Status()
}

func (r row) node() fleet.NodeID { return r.cmd.Targets[r.inv.Index] }

// invocation returns one target's invocation, from the state or the archive, or nil if there is none.
func (h *Handlers) invocation(ctx context.Context, store *state.Store, cmd *fleet.Command,
	index uint32) (*fleet.Invocation, error) {
	if cmd.History == nil {
		return store.Invocation(cmd.ID, index), nil
	}
	rows, err := h.StateWriter.History(ctx, cmd)
	if err != nil {
		return nil, err
	}
	return &rows[index], nil
}

// commandsFrom iterates over commands, newest first, starting at a cursor, which may be nil.
func commandsFrom(store *state.Store, from *position) iter.Seq[*fleet.Command] {
	if from == nil {
		return commandsAfter(store, "")
	}
	return func(yield func(*fleet.Command) bool) {
		// The cursor's command may have targets left.
		if cmd := store.Command(from.command); cmd != nil && !yield(cmd) {
			return
		}
		for cmd := range commandsAfter(store, from.command) {
			if !yield(cmd) {
				return
			}
		}
	}
}

// invocations iterates over invocations, newest command first, starting after from. command
// and instance are optional filters. It skips commands for which mayMatch returns false.
func (h *Handlers) invocations(ctx context.Context, sc *scope.Scope, store *state.Store, command, instance string, from *position,
	mayMatch func(*fleet.Command) bool) (iter.Seq[row], error) {
	var node fleet.NodeID
	var err error
	if instance != "" {
		if node, err = sc.ParseInstance(instance); err != nil {
			return nil, err
		}
	}

	commands := commandsFrom(store, from)
	if command != "" {
		p, err := sc.FindCommand(command)
		if err != nil {
			return nil, err
		}
		commands = slices.Values([]*fleet.Command{p.Command})
	}

	return func(yield func(row) bool) {
		for cmd := range commands {
			if !mayMatch(cmd) {
				continue
			}
			for index := range visibleTargets(sc, cmd, from, node) {
				r := h.readRow(ctx, sc, cmd, index)
				if r.inv != nil && !yield(r) {
					return
				}
			}
		}
	}, nil
}

// visibleTargets iterates over the indexes of targetRange whose hosts the caller may see.
func visibleTargets(sc *scope.Scope, cmd *fleet.Command, from *position, node fleet.NodeID) iter.Seq[uint32] {
	return func(yield func(uint32) bool) {
		portion := sc.PortionOf(cmd) // the part of the command that the caller may read
		if portion == nil {
			return
		}

		first, end := targetRange(cmd, from, node)
		for index := first; index < end; index++ {
			if portion.HidesTargets() && !portion.Has(cmd.Targets[index]) {
				continue
			}
			if !yield(index) {
				return
			}
		}
	}
}

// readRow returns the invocation of one target. If its archive cannot be read, the row has that
// error and an empty invocation, so that a list can still name the host.
func (h *Handlers) readRow(ctx context.Context, sc *scope.Scope, cmd *fleet.Command, index uint32) row {
	inv, err := h.invocation(ctx, sc.Store, cmd, index)
	switch {
	case err != nil:
		r := newRow(sc, cmd, &fleet.Invocation{Index: index})
		r.archiveErr = err
		return r
	case inv == nil:
		return row{}
	}
	return newRow(sc, cmd, inv)
}

// targetRange returns the half-open range of the indexes of a command's targets that come after
// the cursor, which may be nil. If node is set, the range holds at most that target.
func targetRange(cmd *fleet.Command, from *position, node fleet.NodeID) (first, end uint32) {
	if from != nil && cmd.ID == from.command {
		first = from.next(cmd)
	}
	if node == "" {
		return first, uint32(len(cmd.Targets))
	}

	i, targeted := state.TargetIndex(cmd, node)
	if !targeted || i < first {
		return 0, 0
	}
	return i, i + 1
}
