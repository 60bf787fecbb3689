package enrollment

import (
	"strings"
	"time"

	"fleet/node/fleet"
)

// MachineFile records the machine and the address at which a host last ran.
const MachineFile = "machine.json"

// ProvisionalTime is how long a host that finds itself on a new machine still gives up its
// identity if the original machine reappears. The original is often powered off while it is
// cloned.
const ProvisionalTime = 24 * time.Hour

// Machine is the content of MachineFile. The identifiers are hashed, as machine-id(5) asks,
// and empty where they cannot be read.
type Machine struct {
	Version  int    `json:"version"` // always 1
	System   string `json:"system,omitempty"`
	Hardware string `json:"hardware,omitempty"`
	Address  string `json:"address,omitempty"`

	// The next fields are set after a move to another machine: when the move was detected, in Unix
	// seconds, and the previous address.
	Changed  int64  `json:"changed,omitempty"`
	Original string `json:"original,omitempty"`
}

func thisMachine(address string) Machine {
	hash := func(id string) string {
		id = strings.ToLower(strings.TrimSpace(id))
		if id == "" {
			return ""
		}
		return fleet.Sum([]byte("fleet machine " + id)).String()[:32]
	}
	system, hardware := machineIDs()
	return Machine{Version: 1, System: hash(system), Hardware: hash(hardware), Address: address}
}

// Elsewhere reports whether the record was written on another machine.
func (m Machine) Elsewhere() bool {
	differ := func(a, b string) bool { return a != "" && b != "" && a != b }
	here := thisMachine("")
	return differ(m.System, here.System) || differ(m.Hardware, here.Hardware)
}

// Provisional reports whether the host changed machines recently.
func (m Machine) Provisional(now time.Time) bool {
	return m.Changed != 0 && now.Sub(time.Unix(m.Changed, 0)) < ProvisionalTime
}

// Moved reports whether a data directory came from another machine, and the move is not confirmed yet.
func Moved(dataDir string, now time.Time) bool {
	dir := &Dir{path: dataDir}
	m := dir.Machine()
	return m.Elsewhere() || m.Provisional(now)
}

// Machine reads the record. It is empty if it is damaged, or if an earlier release wrote none.
func (d *Dir) Machine() (m Machine) {
	if err := d.readJSON(MachineFile, &m); err != nil || m.Version != 1 {
		return Machine{}
	}
	return m
}

// NoteMachine records that the host runs on this machine, at an address.
func (d *Dir) NoteMachine(address string, now time.Time) (Machine, error) {
	last := d.Machine()
	next := thisMachine(address)
	if last.Elsewhere() {
		next.Changed = now.Unix()
		next.Original = last.Address
	} else if last.Provisional(now) {
		next.Changed = last.Changed
		next.Original = last.Original
	}

	if next == last {
		return next, nil
	}
	return next, d.writeJSON(MachineFile, next, 0o600)
}

// claim makes this machine the original, as when an administrator enrolls or recovers the host here.
func (d *Dir) claim(address string) error {
	return d.writeJSON(MachineFile, thisMachine(address), 0o600)
}
