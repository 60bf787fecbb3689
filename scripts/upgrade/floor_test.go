//go:build upgrade

package upgrade

import (
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
)

// previousAcceptsTrustFloors has the previous version use a credential and a join token of this tree.
func (w *world) previousAcceptsTrustFloors() {
	w.mustFleet("this", "operator", "add", "floored", "--new", w.path("floored"), "--may", "Read")
	_, err := w.fleetAs("floored", "previous", "node", "ls")
	check(w.t, err)

	cred, err := identity.LoadCredential(w.path("floored"))
	check(w.t, err)
	if !cred.TrustFloor.Above(identity.FirstTrustFloor) {
		w.t.Errorf("the credential has the floor %q, want that of three voters", cred.TrustFloor)
	}

	token := w.path("floored.token")
	w.mustFleet("this", "activation", "create", "--token-file", token)
	w.mustFleet("previous", "join", "--enroll-only", "--data-dir", w.path("late"), "--node-name", "late",
		"--advertise", testcheck.FreeAddress(w.t), "--token-file", token)
	w.mustFleet("this", "node", "show", "late")
}
