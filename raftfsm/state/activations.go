package state

import (
	"fleet/node/fleet"
)

// Activation returns the activation with this ID, or nil.
func (v View) Activation(id fleet.ActivationID) *fleet.Activation {
	return first[fleet.Activation](v, "activations", "id", string(id))
}

// Activations returns all activations, sorted by ID.
func (v View) Activations() []*fleet.Activation {
	return all[fleet.Activation](v, "activations", "id")
}

// PutActivation adds or replaces an activation.
func (t *Txn) PutActivation(a *fleet.Activation) { t.put("activations", a) }

// DeleteActivation removes an activation but keeps its signed request, which is needed to
// verify its hosts.
func (t *Txn) DeleteActivation(a *fleet.Activation) { t.remove("activations", a) }

// WatchActivations returns a channel that is closed when an activation changes.
func (v View) WatchActivations() <-chan struct{} { return v.watch("activations") }
