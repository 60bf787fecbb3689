package raftfsm

// This file decides which rows an older client can read when it backs up a newer fleet. Those rows
// form the "view" in the backup; see envelope.go.
//
// Each addition to the stored state has a feature level, and each release supports the levels up to
// its own. A row's level is that of the newest field or value that it uses. For example, a command
// with an extended deadline has entry.Level7, so the views for lower levels omit it.

import (
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// viewTables lists tables by the lowest feature level whose view includes them. Unlisted
// tables are never included.
var viewTables = map[uint32][]string{
	entry.BaseLevel: {tableApplied, tableFleet, tableTrust, tableClock, tableOperators},
	entry.Level4: {
		tableAppoint, tableRequests, tableActivations, tableNodes, tableRemovals,
		tableContents, tableCommands, tableShards, tableTargets,
	},
	entry.Level5: {
		tableLeases, tableSigning, tableExecutions, tableAudit,
		tableDeliveries, tableDefines, tableDefined, tableDefinitions,
	},
}

// rowLevel returns the lowest feature level whose view can include row. Older releases reject
// unknown fields, so TestViewFields fails when a row type gains one.
func rowLevel(row any) uint32 {
	switch row := row.(type) {
	case *state.Appointment:
		return appointmentLevel(row)
	case *state.Lease:
		return leaseLevel(row)
	case *state.Request:
		return requestLevel(row)
	case *state.Execution:
		return executionLevel(row)
	case *fleet.Command:
		return commandLevel(row)
	case *state.DefineRequest:
		return defineRequestLevel(row)
	}
	return entry.BaseLevel
}

// In the functions below, the first case that matches decides, so a new level goes on top.

func appointmentLevel(row *state.Appointment) uint32 {
	switch {
	case slices.ContainsFunc(row.Contents, policy.LimitsPackages):
		return entry.Level8
	case slices.ContainsFunc(row.Contents, entry.NamesPersonalAccount):
		return entry.Level7
	case slices.ContainsFunc(row.Contents, entry.NamesAccessFields):
		return entry.Level6
	case row.Kind == entry.KindDefine, entry.NamesRoleFields(row.Request):
		return max(row.Kind.Level(), entry.Level5)
	}
	return row.Kind.Level()
}

func defineRequestLevel(row *state.DefineRequest) uint32 {
	switch {
	case isSignedExpiry(row):
		return entry.Level8
	case row.Attestation != nil:
		return entry.Level7
	}
	return entry.BaseLevel
}

func leaseLevel(row *state.Lease) uint32 {
	withdrawn := row.Withdrawn != 0 && row.Login == nil // at lower levels, only logins are withdrawn
	if row.Creator != "" || withdrawn || entry.NamesAccessFields(row.Request) {
		return entry.Level6
	}
	return entry.BaseLevel
}

func requestLevel(row *state.Request) uint32 {
	isCommand := row.Kind == entry.KindSendCommand
	isSignal := row.Kind == entry.KindSignal
	_, action, _ := strings.Cut(row.Object, "/") // a signal is stored as "EXECUTION-ID/ACTION"

	switch {
	case isCommand && (entry.NamesCapabilities(row.Request) || entry.NamesOnOffline(row.Request)):
		return entry.Level8
	case row.Kind == entry.KindScheduleBackup && entry.NamesBackupFiles(row.Request):
		return entry.Level8
	case isCommand && entry.NamesPersonalAccount(row.Request):
		return entry.Level7
	case isCommand && entry.MarksPackageCheck(row.Request):
		return entry.Level7
	case isCommand && entry.NamesPatchRun(row.Request):
		return entry.Level7
	case row.Kind == entry.KindScheduleBackup && entry.NamesBackupKeys(row.Request):
		return entry.Level7
	case isSignal && entry.NamesPackedHosts(row.Request):
		return entry.Level6
	case isSignal && action == fleet.SignalForceStop:
		return entry.Level6
	case isCommand && entry.NamesDestinations(row.Request):
		return entry.Level6
	case isCommand && entry.NamesAccessFields(row.Request):
		return entry.Level6
	case row.Kind == entry.KindScheduleBackup && entry.NamesAudit(row.Request):
		return entry.Level6
	case row.Kind == entry.KindAddTags, row.Kind == entry.KindCancelCommand, entry.NamesRoleFields(row.Request):
		// A cancellation is invalid without its command, which the view may lack.
		return max(row.Kind.Level(), entry.Level5)
	}
	return row.Kind.Level()
}

func executionLevel(row *state.Execution) uint32 {
	switch {
	case row.Tolerated, row.ReasonCode != "":
		return entry.Level8
	case slices.ContainsFunc(row.Steps, func(s fleet.ExecutionStep) bool { return s.ReasonCode != "" }):
		return entry.Level8
	case row.LeftOut != nil:
		return entry.Level6
	case slices.ContainsFunc(row.Steps, func(s fleet.ExecutionStep) bool { return s.Round > 0 }):
		return entry.Level6
	case slices.ContainsFunc(row.Steps, func(s fleet.ExecutionStep) bool { return s.Asked != "" }):
		return entry.Level6
	case slices.ContainsFunc(row.Steps, func(s fleet.ExecutionStep) bool { return s.Turns }):
		return entry.Level6
	case slices.ContainsFunc(row.Steps, func(s fleet.ExecutionStep) bool { return s.Protected || s.Lock != nil }):
		return entry.Level6
	}
	return entry.BaseLevel
}

func commandLevel(row *fleet.Command) uint32 {
	switch {
	case row.OnOffline != fleet.WaitForOffline:
		return entry.Level8
	case row.ExtendedTo != 0:
		return entry.Level7
	case row.Personal != nil:
		return entry.Level7
	case row.PatchRun != nil:
		return entry.Level7
	case row.Destinations != "":
		return entry.Level6
	case row.Turns:
		return entry.Level6
	case row.Open(): // an open command may depend on a cancel request
		return entry.Level5
	}
	return entry.BaseLevel
}

// cancelsNewerCommand reports whether row cancels a command that the view for a level omits. Such a
// row would make the whole view invalid.
func (s *snapshot) cancelsNewerCommand(row any, level uint32) bool {
	request, ok := row.(*state.Request)
	if !ok || request.Kind != entry.KindCancelCommand {
		return false
	}
	cancel, err := entry.ParseCancelCommand(request.Request)
	if err != nil {
		return false // loading the row rejects it
	}
	if c := s.store.Command(fleet.CommandID(cancel.CommandId)); c != nil && commandLevel(c) > level {
		return true
	}
	sent := s.store.Request(entry.KindSendCommand, cancel.CommandId)
	return sent != nil && rowLevel(sent) > level
}

// derivesNewerCommand is like cancelsNewerCommand, for the request with which a run sent a command.
func (s *snapshot) derivesNewerCommand(row any, level uint32) bool {
	request, ok := row.(*state.Request)
	if !ok || request.Kind != entry.KindDerive {
		return false
	}
	c := s.store.Command(fleet.CommandID(request.Object))
	return c != nil && commandLevel(c) > level
}

// withoutReasonCodes returns a copy of a shard that older releases can read. Its signatures no longer
// match, but a backup's view is only validated, never restored.
func withoutReasonCodes(shard *state.Shard) *state.Shard {
	older := *shard
	older.Rows = slices.Clone(shard.Rows)
	for i := range older.Rows {
		older.Rows[i].ReasonCodes, older.Rows[i].PatchRemark = nil, nil
	}
	return &older
}
