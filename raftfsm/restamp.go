package raftfsm

// This file lists where the state has stamps, so that a reset of fleet time can move them.

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
	"fleet/raftfsm/timereset"
)

// restamp returns a snapshot's row as it is after a reset.
func restamp(row any, reset *timereset.Reset) any {
	row, stamps := copyWithStamps(row)
	for _, stamp := range stamps {
		*stamp = reset.Restamp(*stamp)
	}

	switch row := row.(type) {
	case *clockRow:
		return &clockRow{reset.To()}
	case *fleet.Node:
		// A host's next change of address must be dated later than this.
		row.AddressEpoch = min(row.AddressEpoch, uint32(reset.Base/int64(time.Second)))
	case *state.Condition:
		row.Value = restampValue(row, reset)
	}
	return row
}

// restampValue returns the value of a condition after a reset. Two kinds start with the stamp of a patch
// run, and would make all runs until then seem older.
func restampValue(c *state.Condition, reset *timereset.Reset) string {
	if c.Key != state.PatchReportedCondition && !strings.HasPrefix(c.Key, state.PatchUnreachedPrefix) {
		return c.Value
	}

	text, run, _ := strings.Cut(c.Value, " ")
	stamp, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		return c.Value
	}
	return fmt.Sprint(reset.Restamp(stamp), " ", run)
}

// copyWithStamps returns a copy of a snapshot's row, and the stamps in that copy. It returns a row
// without stamps as it is. TestResetLeavesNoFutureStamp fails if a field is missing here.
func copyWithStamps(row any) (_ any, stamps []*int64) {
	switch row := row.(type) {
	case *state.Appointment:
		c := *row
		return &c, []*int64{&c.Stamp}
	case *state.Lease:
		c := *row
		return &c, []*int64{&c.Stamp, &c.Created, &c.Revoked, &c.Withdrawn}
	case *state.Request:
		c := *row
		return &c, []*int64{&c.Stamp}
	case *fleet.Node:
		c := *row
		return &c, []*int64{&c.Enrolled}
	case *fleet.Removal:
		c := *row
		return &c, []*int64{&c.At, &c.Node.Enrolled}
	case *state.Execution:
		c := *row
		return &c, []*int64{&c.Stamp}
	case *fleet.Command:
		c := *row
		return &c, []*int64{&c.Ended}
	case *fleet.SavedTarget:
		c := *row
		return &c, []*int64{&c.Modified}
	case *featuresRow:
		c := *row
		return &c, []*int64{&c.RolesSince}
	case *fleet.BackupSchedule:
		c := *row
		return &c, []*int64{&c.Modified}
	case *state.AccountLogin:
		c := *row
		return &c, []*int64{&c.Stamp}
	case *state.SecretKey:
		c := *row
		return &c, []*int64{&c.Made}
	case *state.Condition:
		c := *row
		return &c, []*int64{&c.Since}
	}
	return copyWithNestedStamps(row)
}

// copyWithNestedStamps is copyWithStamps for the rows that have stamps in a list.
func copyWithNestedStamps(row any) (_ any, stamps []*int64) {
	switch row := row.(type) {
	case *state.GossipKeys:
		c := *row
		c.Keys = slices.Clone(c.Keys)
		for i := range c.Keys {
			stamps = append(stamps, &c.Keys[i].Made)
		}
		return &c, append(stamps, &c.Stepped)

	case *state.Audit:
		c := *row
		c.Noted = slices.Clone(c.Noted)
		for i := range c.Noted {
			stamps = append(stamps, &c.Noted[i].At)
		}
		return &c, stamps

	case *fleet.Delivery:
		c := *row
		c.Failures = slices.Clone(c.Failures)
		for i := range c.Failures {
			stamps = append(stamps, &c.Failures[i].Since, &c.Failures[i].Until)
		}
		return &c, append(stamps, &c.LastSent, &c.FailingSince)

	case *state.DefineRequest:
		c := *row
		c.More = slices.Clone(c.More)
		for i := range c.More {
			stamps = append(stamps, &c.More[i].Stamp)
		}
		return &c, append(stamps, &c.Stamp)

	case *fleet.Definition:
		c := *row
		c.Versions = slices.Clone(c.Versions)
		for i := range c.Versions {
			stamps = append(stamps, &c.Versions[i].Stamp)
		}
		return &c, append(stamps, &c.Resumed)
	}
	return row, nil
}

// restampRecord restamps an execution that was read from a signed record, for each reset since the
// record's epoch. Schedules continue from these times, and uses identify their versions by stamp.
func restampRecord(d *entry.Derived, resets timereset.List) {
	e := &d.Execution
	for _, reset := range resets {
		if d.Epoch >= reset.Epoch {
			continue
		}
		for _, stamp := range []*int64{&e.Due, &e.Started, &e.Ended} {
			*stamp = reset.Restamp(*stamp)
		}
		for i := range e.Uses {
			e.Uses[i].Stamp = reset.Restamp(e.Uses[i].Stamp)
		}
	}
}
