// Package bootstrap has the messages that "fleet enroll" and "fleet unenroll" exchange with a host
// over ssh, because that host need not belong to a fleet.
//
// The client uploads a fleet binary and runs "fleet __enroll STEP" as root. A step reads one JSON
// request from stdin and writes one JSON response to stdout. No message contains a private key.
package bootstrap

import "fleet/node/fleet"

// Command is the hidden command that runs a step.
const Command = "__enroll"

// The steps. Each can be repeated.
const (
	StepInspect = "inspect" // returns Facts, and changes nothing
	StepProbe   = "probe"   // takes a list of addresses, and returns a Route for each
	StepKeys    = "keys"    // creates the keys of a new fleet's first voter, and returns HostKeys
	StepCreate  = "create"  // takes the Charter for those keys, and enrolls the host

	StepPlanRemoval = "plan-removal" // returns a Removal, and changes nothing
	StepRemove      = "remove"       // uninstalls fleet with its data, even on a voter, and returns the Removal
)

// Facts describes a host.
type Facts struct {
	Hostname       string
	ConfiguredName string // from the configuration file, if any
	Port           uint16 // where the agent listens
	Address        string // what it advertises; empty if that is not configured and there is no default route
	AddressIsSet   bool   // by the configuration

	// Node is derived from the host's key. An interrupted join can leave a key without a Fleet.
	Node      fleet.NodeID
	Fleet     fleet.ID // empty unless the host is enrolled
	FleetName string

	Running   bool   // its agent responds
	Candidate string // see fleet.LocalStatus

	Warnings []fleet.Warning
}

// Route is the result of connecting from a host to a voter's address.
type Route struct {
	Fleet   fleet.ID // the fleet that responded, if any
	Refused bool     // the machine responded, but nothing listens on the port
	Error   string
}

// A Removal describes what fleet has on a host.
type Removal struct {
	// These are empty unless the host is or was enrolled.
	Node      fleet.NodeID
	NodeName  string
	Fleet     fleet.ID
	FleetName string

	Port uint16 // where the agent listens

	Left  bool // it knows that it is no longer a member
	Copy  bool // its data came from another machine, or another machine has replaced it
	Voter bool

	// Each entry is a path or a phrase, such as "the service".
	Stops, Removes, Keeps []string

	// Binaries are the files that remain for the client to remove, unless they belong to a package.
	Binaries []string

	Warnings []fleet.Warning
}
