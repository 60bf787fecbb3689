package state

import (
	"strconv"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
)

// Appointment is a signed request that created, changed or revoked an operator or role.
// Replaying the appointments in log order yields the operators at any time, so a stored
// request can be checked against its signer's permissions when it was applied.
//
// Appointments are never deleted. Restore needs them to verify the enrollments, removals and
// saved targets of former operators, and revoked keys must stay revoked. They take about a
// kilobyte per operator, and only operators who can manage others can add them.
type Appointment struct {
	Index   uint64     `msgpack:"ix"` // log index
	Kind    entry.Kind `msgpack:"k"`
	Stamp   int64      `msgpack:"s"` // fleet time at which the entry was applied
	Request []byte     `msgpack:"q"`
	Proof   []byte     `msgpack:"p"`

	Contents [][]byte `msgpack:"c,omitempty"` // the role definitions, if Kind is Define
}

// Appointments returns all appointments in log order.
func (v View) Appointments() []*Appointment { return all[Appointment](v, "appointments", "id") }

// Appointment returns the appointment of a log entry, or nil.
func (v View) Appointment(index uint64) *Appointment {
	return first[Appointment](v, "appointments", "id", indexKey(index))
}

// PutAppointment stores an appointment.
func (t *Txn) PutAppointment(a *Appointment) { t.put("appointments", a) }

// FormerOperator is a revoked operator. It is not stored in snapshots; Restore rebuilds it
// from the appointments.
type FormerOperator struct {
	fleet.Operator
	Ended int64 // revocation time, in Unix nanoseconds
	Index uint64
}

// FormerOperators returns all revoked operators, in order of revocation.
func (v View) FormerOperators() []*FormerOperator {
	return all[FormerOperator](v, "formeroperators", "id")
}

// WatchOperators returns a channel that is closed when an operator is created, changed or revoked.
func (v View) WatchOperators() <-chan struct{} { return v.watch("operators") }

// RevokeOperator moves an operator to the table of former operators.
func (t *Txn) RevokeOperator(f *FormerOperator) {
	t.remove("operators", &f.Operator)
	t.put("formeroperators", f)
}

func indexKey(n uint64) string { return sortableKey(int64(n)) + strconv.FormatUint(n, 10) }
