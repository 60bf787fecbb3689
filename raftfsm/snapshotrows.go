package raftfsm

// This file turns the replicated state into a sequence of rows, for snapshots and for the state's
// hash. Restore requires the tables in this order, because it verifies each against the earlier ones.

import (
	"fmt"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// Tables of a snapshot.
const (
	tableApplied       = "applied"
	tableFleet         = "fleet"
	tableTrust         = "trust"
	tableClock         = "clock"
	tableTimeResets    = "timeresets"
	tableOperators     = "operators"
	tableAppoint       = "appointments"
	tableLeases        = "leases"
	tableRequests      = "requests"
	tableActivations   = "activations"
	tableNodes         = "nodes"
	tableRemovals      = "removals"
	tableContents      = "contents"
	tableSigning       = "signingtrusts"
	tableExecutions    = "executions"
	tableCommands      = "commands"
	tableShards        = "shards"
	tableNonces        = "nonces"
	tableTargets       = "targets"
	tableGossipKeys    = "gossipkeys"
	tableFeatures      = "features"
	tableSecretKey     = "secretkey"
	tableMarks         = "marks"
	tableSchedules     = "backupschedules"
	tableAccounts      = "personalaccounts"
	tableAccountLogins = "accountlogins"
	tableDefines       = "definerequests"
	tableDefined       = "definedcontents"
	tableDefinitions   = "definitions"
	tablePartial       = "partialchange"
	tableAudit         = "audit"
	tableConditions    = "conditions"
	tableDeliveries    = "deliveries"
	tableEnd           = "end"
)

type appliedRow struct {
	Index uint64 `msgpack:"i"`
}

type bytesRow struct {
	Bytes []byte `msgpack:"b"`
}

type clockRow struct {
	Stamp int64 `msgpack:"s"`
}

// emitFunc receives one row of a table. An error ends the sequence.
type emitFunc = func(table string, row any) error

// emitStateRows emits the whole state except definitions, in canonical order, so that equal states
// produce equal output.
func emitStateRows(v state.View, emit emitFunc) error {
	f := v.Fleet()
	if !f.Genesis {
		return nil
	}

	// After the first error, nothing more is emitted.
	out := &rowEmitter{emit: emit}
	out.add(tableFleet, &bytesRow{f.Signed})
	out.add(tableTrust, &bytesRow{v.Trust().Raw()})
	out.add(tableClock, &clockRow{v.LastStamp()})
	for _, reset := range v.TimeResets() {
		out.add(tableTimeResets, &bytesRow{reset.Signed})
	}
	out.add(tableOperators, firstOperator(v))
	addRows(out, tableAppoint, v.Appointments())
	addRows(out, tableLeases, v.Leases())
	addRows(out, tableRequests, v.Requests())
	addRows(out, tableActivations, v.Activations())
	addRows(out, tableNodes, v.Nodes())
	addRows(out, tableRemovals, v.Removals())

	for _, b := range v.Contents() {
		out.add(tableContents, &bytesRow{b})
	}
	for _, t := range v.SigningTrusts() {
		out.add(tableSigning, &bytesRow{t.Raw()})
	}
	addRows(out, tableExecutions, v.Executions())
	addRows(out, tableCommands, v.AllCommands())
	addRows(out, tableShards, v.Shards())
	addRows(out, tableNonces, v.Nonces())
	addRows(out, tableTargets, v.SavedTargets())

	if g := v.GossipKeys(); g.Version > 1 { // version 1 comes from genesis
		out.add(tableGossipKeys, g)
	}
	if level := v.Features(); level != entry.BaseLevel {
		out.add(tableFeatures, &featuresRow{level, v.RolesSince()})
	}
	addRows(out, tableMarks, v.Marks())
	addRows(out, tableSchedules, v.BackupSchedules())
	addRows(out, tableAccounts, v.PersonalAccounts())
	addRows(out, tableAccountLogins, v.AccountLogins())
	if k := v.SecretKey(); k != nil {
		out.add(tableSecretKey, k)
	}
	if p := v.PartialChange(); p != nil {
		out.add(tablePartial, p)
	}

	if out.err != nil {
		return out.err
	}
	return emitAuditRows(v, emit)
}

// rowEmitter passes rows to emit until that fails.
type rowEmitter struct {
	emit emitFunc
	err  error
}

func (e *rowEmitter) add(table string, row any) {
	if e.err == nil {
		e.err = e.emit(table, row)
	}
}

func addRows[T any](e *rowEmitter, table string, rows []*T) {
	for _, row := range rows {
		e.add(table, row)
	}
}

// emitDefinitionRows emits the definitions with their signed requests and contents.
func emitDefinitionRows(v state.View, emit emitFunc) error {
	if err := emitAll(emit, tableDefines, v.DefineRequests()); err != nil {
		return err
	}
	for _, b := range v.AllDefinedContents() {
		if err := emit(tableDefined, &bytesRow{b}); err != nil {
			return err
		}
	}
	return v.AllDefinitions(func(d *fleet.Definition, _ fleet.Digest) error { return emit(tableDefinitions, d) })
}

// firstOperator returns the genesis operator, even if revoked. Restore rebuilds the others
// from the appointments.
func firstOperator(v state.View) *fleet.Operator {
	p, _, err := identity.ParseGenesis(v.Fleet().Signed, v.Fleet().ID)
	if err != nil {
		panic(fmt.Sprintf("parse stored genesis: %v", err)) // verified before it was stored
	}
	return &p.Operator
}

func emitAll[T any](emit emitFunc, table string, rows []*T) error {
	for _, row := range rows {
		if err := emit(table, row); err != nil {
			return err
		}
	}
	return nil
}
