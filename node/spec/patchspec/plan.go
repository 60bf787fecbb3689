package patchspec

import (
	"cmp"
	"fmt"
	"slices"
)

// Plan is everything that an installation may do on a host.
type Plan struct {
	Steps  []Step   `json:"Steps"`
	Reboot []string `json:"Reboot,omitempty"` // why a reboot is expected; if empty, the host is not rebooted
	Repair []string `json:"Repair,omitempty"` // partly installed debs that are configured first
	Fails  []string `json:"Fails,omitempty"`  // patches that the installation would fail
	Kept   []Step   `json:"Kept,omitempty"`   // changes that an undo cannot take back
	Added  []Step   `json:"Added,omitempty"`  // new dependencies that an undo leaves installed

	// These are the gaps of the host's snapshot. They leave the host not fully patched, but do not fail it.
	Uncarried []string `json:"Uncarried,omitempty"` // the patches of Fails that need a package that it lacks
	LeftOut   string   `json:"LeftOut,omitempty"`   // the repositories that it cannot supply, and why

	// Irreversible has the steps that a later undo could not revert, and why. Only a scan sets it.
	Irreversible []Step `json:"Irreversible,omitempty"`

	// Siblings are the package names that an undo must also select, so that it can revert more of Kept.
	Siblings []string `json:"Siblings,omitempty"`

	// Size is nil if nothing is installed, if the host's package manager is not apt or dnf, and for a
	// scan whose plan no client shows.
	Size *PlanSize `json:"Size,omitempty"`
}

// IsUncarried reports whether a patch is left out because the snapshot lacks a package. p may be nil.
func (p *Plan) IsUncarried(name string) bool { return p != nil && slices.Contains(p.Uncarried, name) }

// PlanSize estimates the disk space of a plan, in bytes.
type PlanSize struct {
	Download int64      `json:"Download"`
	Growth   int64      `json:"Growth"` // of the installed packages; negative if they shrink
	Disks    []DiskNeed `json:"Disks,omitempty"`
}

// DiskNeed is the space that an installation needs on one file system while it runs, in bytes.
type DiskNeed struct {
	Path   string `json:"Path"` // the mount point
	Needed int64  `json:"Needed"`
	Free   int64  `json:"Free"`
}

// Step is one change to the package database.
type Step struct {
	Action string `json:"Action"`
	Name   string `json:"Name"`           // openssl.amd64
	From   string `json:"From,omitempty"` // empty for Add
	To     string `json:"To,omitempty"`   // empty for Remove

	// Reason explains a step that is not itself a patch. A manager sets it only on removals
	// that are part of any upgrade: "replaced by NAME", or an old kernel.
	Reason string `json:"Reason,omitempty"`
}

// Actions of a step.
const (
	Upgrade   = "upgrade"
	Downgrade = "downgrade"
	Add       = "install"
	Remove    = "remove"
	Repair    = "repair" // only in a Change
	Keep      = "keep"   // only in Plan.Kept and Plan.Added
)

// NewStep returns the step between two versions of a package. An empty version means not installed.
func NewStep(id, from, to string, compare func(a, b string) int) Step {
	s := Step{Action: Upgrade, Name: id, From: from, To: to}
	switch {
	case from == "":
		s.Action = Add
	case to == "":
		s.Action = Remove
	case compare(to, from) < 0:
		s.Action = Downgrade
	}
	return s
}

// Target is the version that a step installs or removes.
func (s Step) Target() Target {
	name, arch := SplitID(s.Name)
	return Target{Name: name, Arch: arch, Version: cmp.Or(s.To, s.From)}
}

// String returns a text such as "upgrade openssl.amd64 3.0.16 -> 3.0.17".
func (s Step) String() string {
	if s.From != "" && s.To != "" {
		return fmt.Sprintf("%s %s %s -> %s", s.Action, s.Name, s.From, s.To)
	}
	return fmt.Sprintf("%s %s %s", s.Action, s.Name, s.From+s.To)
}

// Allows rejects steps that are outside the plan. A nil plan allows all.
func (p *Plan) Allows(steps []Step) error {
	if p == nil {
		return nil
	}
	for _, s := range steps {
		planned := slices.ContainsFunc(p.Steps, func(t Step) bool { return t.Action == s.Action && t.Target().SameVersion(s.Target()) })
		if !planned {
			return fmt.Errorf("it would %s, which is not in the plan", s)
		}
	}
	return nil
}

// Changes reports whether the plan has a step for the package with the given ID.
func (p *Plan) Changes(id string) bool {
	return slices.ContainsFunc(p.Steps, func(s Step) bool { return s.Name == id })
}

// StepsBetween turns removed and added versions into steps. Two versions of one package become
// an upgrade or a downgrade.
func StepsBetween(gone, added []Target, compare func(a, b string) int) (steps []Step) {
	gone = slices.Clone(gone)
	for _, t := range added {
		from := ""
		if i := slices.IndexFunc(gone, t.SamePackage); i >= 0 {
			from = gone[i].Version
			gone = slices.Delete(gone, i, i+1)
		}
		steps = append(steps, NewStep(t.ID(), from, t.Version, compare))
	}
	for _, t := range gone {
		steps = append(steps, NewStep(t.ID(), t.Version, "", compare))
	}
	return steps
}
