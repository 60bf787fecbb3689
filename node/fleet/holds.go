package fleet

import "fmt"

// A HoldKind is the type of owner that keeps a host out of service.
type HoldKind string

// The kinds of holds. Each comment gives the meaning of Hold.Owner.
const (
	HoldByPatch       HoldKind = "patch"       // a command ID
	HoldByReboot      HoldKind = "reboot"      // a command ID
	HoldByAssociation HoldKind = "association" // its name
	HoldByPerson      HoldKind = "person"      // an operator's name
	HoldByRunbook     HoldKind = "runbook"     // the ID of a run that has locked the host
)

// Limits of holds.
const (
	MaxHolds      = 16  // on one host
	MaxHoldReason = 100 // bytes
)

// A Hold keeps a host out of service. The host returns when it has no holds left and is healthy.
type Hold struct {
	Kind  HoldKind `json:"Kind"            msgpack:"k"`
	Owner string   `json:"Owner"           msgpack:"o"`
	Since Instant  `json:"Since,omitempty" msgpack:"s"`

	// Reason is what a person gave, or the state of the work. It never quotes a script's output.
	Reason string `json:"Reason,omitempty" msgpack:"r,omitempty"`

	// Failed is set if a change or a script has failed, so that the host needs a repair.
	Failed bool `json:"Failed,omitempty" msgpack:"f,omitempty"`
}

// Holder names the owner, as in "patch command 7c1e04aa" or "ada".
func (h Hold) Holder() string {
	switch h.Kind {
	case HoldByPatch, HoldByReboot:
		return fmt.Sprintf("%s command %.8s", h.Kind, h.Owner)
	case HoldByRunbook:
		return fmt.Sprintf("runbook run %.8s", h.Owner)
	case HoldByAssociation:
		return "association " + h.Owner
	}
	return h.Owner
}

// String names the owner and the reason, as in "ada (new disk)".
func (h Hold) String() string {
	if h.Reason == "" {
		return h.Holder()
	}
	return fmt.Sprintf("%s (%s)", h.Holder(), h.Reason)
}
