// Package statusapi serves the fleet's status, and computes its warnings for callers and for the agent.
package statusapi

import (
	"context"
	"time"

	"fleet/node/api/clusterview"
	"fleet/node/api/scope"
	"fleet/node/feature/coverage"
	"fleet/node/fleet"
	"fleet/raftfsm/state"
)

// Handlers serves the package's operations. See api.Config for the fields that come from it.
type Handlers struct {
	Self    fleet.NodeID
	Version string
	Now     func() time.Time
	Cluster *clusterview.Source

	// BackupSchedules returns the schedules with their status on each voter.
	BackupSchedules func(context.Context, *state.Store) []fleet.BackupScheduleView

	// OpenCommands counts the visible commands that have not ended.
	OpenCommands func(context.Context, *scope.Scope) int

	// OwnWarnings returns the quorum problems that this host has detected. It may be nil.
	OwnWarnings func() []fleet.Warning

	// LeaderWarnings returns the problems that the leader has detected, unless this host leads. It may be nil.
	LeaderWarnings func(context.Context) []fleet.Warning

	// Absence is crosscheck.Checker.Absence. It may be nil.
	Absence func(fleet.NodeID) (sinceAnswer time.Duration, recent bool)

	surveys coverage.Cache
}
