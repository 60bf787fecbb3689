package state

import (
	"fleet/node/fleet"
	"fleet/node/identity"
)

// Fleet holds the immutable settings from the Genesis entry. It is zero before genesis.
type Fleet struct {
	ID              fleet.ID
	Name            string
	Root            fleet.PublicKey
	RootCertificate []byte // DER
	Genesis         bool   // whether there was a genesis entry
	Signed          []byte // the genesis entry's payload, as the root key signed it
}

// Fleet returns the fleet's fixed row.
func (v View) Fleet() Fleet {
	if f := first[Fleet](v, "fleet", "id", ""); f != nil {
		return *f
	}
	return Fleet{}
}

// PutFleet sets the fleet's fixed row.
func (t *Txn) PutFleet(f Fleet) { t.put("fleet", &f) }

type trustRow struct{ trust *identity.Trust }

// Trust returns the current trust.json, or nil before genesis.
func (v View) Trust() *identity.Trust {
	if row := first[trustRow](v, "trust", "id", ""); row != nil {
		return row.trust
	}
	return nil
}

// RootKey returns the current root key. Fleet has the first one.
func (v View) RootKey() fleet.PublicKey { return v.Trust().Succession.Key(v.Fleet().Root) }

// WatchTrust returns a channel that is closed when there is a newer trust.json.
func (v View) WatchTrust() <-chan struct{} { return v.watch("trust") }

// PutTrust sets the newest trust.json.
func (t *Txn) PutTrust(trust *identity.Trust) { t.put("trust", &trustRow{trust}) }

type clockRow struct{ stamp int64 }

// LastStamp returns the time of the last entry that changed the state, in Unix nanoseconds, or
// zero before genesis. It never decreases, except in a reset, which keeps the order of all stamps.
func (v View) LastStamp() int64 {
	if row := first[clockRow](v, "clock", "id", ""); row != nil {
		return row.stamp
	}
	return 0
}

// SetStamp sets LastStamp.
func (t *Txn) SetStamp(stamp int64) { t.put("clock", &clockRow{stamp}) }

func operatorKeys(o *fleet.Operator) []string {
	keys := make([]string, 0, len(o.Keys))
	for _, k := range o.Keys {
		id := k.ID()
		keys = append(keys, string(id[:]))
	}
	return keys
}

// Operator returns the operator with this name, or nil.
func (v View) Operator(name fleet.OperatorName) *fleet.Operator {
	return first[fleet.Operator](v, "operators", "id", string(name))
}

// FindOperator is like Operator, but returns an Unauthenticated error instead of nil.
func (v View) FindOperator(name fleet.OperatorName) (*fleet.Operator, error) {
	if o := v.Operator(name); o != nil {
		return o, nil
	}
	return nil, fleet.Errorf(fleet.Unauthenticated, "operator %.80q not found", string(name))
}

// OperatorByKey returns an operator that has a key with this ID, or nil. Compare the full key
// before trusting the match.
func (v View) OperatorByKey(key fleet.KeyID) *fleet.Operator {
	return first[fleet.Operator](v, "operators", "key", string(key[:]))
}

// Operators returns all operators, sorted by name.
func (v View) Operators() []*fleet.Operator { return all[fleet.Operator](v, "operators", "id") }

// PutOperator adds or replaces an operator.
func (t *Txn) PutOperator(o *fleet.Operator) { t.put("operators", o) }
