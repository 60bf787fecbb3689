package state

// This file finds the person behind a command or execution. A lease is stored for as long as any
// request that it signed, so the result does not change when the lease ends.

import (
	"cmp"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
)

// CommandPerson returns the person who sent a command or started its execution, or "" if a
// schedule or an event started it.
func (v View) CommandPerson(c *fleet.Command) fleet.OperatorName {
	if c.Execution != "" {
		return v.ExecutionPerson(c.Execution)
	}
	if r := v.Request(entry.KindSendCommand, string(c.ID)); r != nil {
		return cmp.Or(v.PersonOf(r.Proof), c.Operator)
	}
	return c.Operator
}

// ExecutionStarter returns the operator or lease that started an execution or its outermost parent, or "".
func (v View) ExecutionStarter(id string) (name fleet.OperatorName) {
	for e := v.Execution(id); e != nil; e = v.Execution(e.Parent()) {
		name = e.StartedBy
	}
	return name
}

// CommandPeople returns the names under which a person's history lists a command.
func (v View) CommandPeople(c *fleet.Command) []fleet.OperatorName {
	person := v.CommandPerson(c)
	names := []fleet.OperatorName{c.Operator, person, v.ExecutionStarter(c.Execution)}

	// The stored name lacks any character that an operator's name cannot have, but people search for the real one.
	if l := first[Lease](v, "leases", "login", string(person)); l != nil {
		names = append(names, fleet.OperatorName(l.Login.User+"@"+l.Login.Provider))
	}
	return names
}

// ExecutionPerson returns the person who started an execution or its outermost parent, or "".
func (v View) ExecutionPerson(id string) fleet.OperatorName {
	for {
		e := v.Execution(id)
		if e == nil || e.Parent() == "" {
			break
		}
		id = e.Parent()
	}

	if start := v.Signal(id, fleet.SignalStart); start != nil {
		return v.PersonOf(start.Proof)
	}
	return ""
}
