package apicall

import "fleet/node/fleet"

// Caller is the authenticated identity of a connection.
type Caller struct {
	Operator fleet.OperatorName
	Key      fleet.KeyID
	Limited  bool               // had only roles when the connection was opened
	Parent   fleet.OperatorName // set for a lease
	QuotaKey fleet.KeyID        // the quota to charge: the caller's own, the parent's or the person's
	Person   bool               // the caller is a login, or a lease that a login requested
}

// SlotHolder is a caller, as an ops.Quota counts them. An operator's leases together are a
// separate caller, so that the operator does not wait behind a lease to revoke it.
type SlotHolder struct {
	key    fleet.KeyID
	leases bool
}

// SlotHolder returns the identity under which the caller waits for a slot.
func (c Caller) SlotHolder() SlotHolder { return SlotHolder{key: c.QuotaKey, leases: c.Parent != ""} }
