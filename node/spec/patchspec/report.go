package patchspec

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/definition"
)

// State is one of SSM's states of a patch.
type State string

// States.
const (
	Installed        State = "Installed"
	InstalledOther   State = "InstalledOther" // installed, but not approved by the baseline
	PendingReboot    State = "InstalledPendingReboot"
	InstalledRejects State = "InstalledRejected"
	Missing          State = "Missing"
	Failed           State = "Failed"
	NotApplicable    State = "NotApplicable" // approved by name, but not present on this host
)

// Compliant reports whether a patch in this state counts as compliant.
func (s State) Compliant() bool {
	return s == Installed || s == InstalledOther || s == NotApplicable
}

// Patch is one package, with its installed version and the available update.
type Patch struct {
	Name           string    `json:"Name"`              // openssl.amd64
	Version        string    `json:"Version,omitempty"` // installed
	Offered        string    `json:"Offered,omitempty"` // available version; approved if State is Missing
	State          State     `json:"State"`
	Classification string    `json:"Classification,omitempty"` // Security, Bugfix, ...
	Severity       string    `json:"Severity,omitempty"`       // as the distribution publishes it
	Level          string    `json:"Level,omitempty"`          // compliance level from the baseline
	Since          time.Time `json:"Since,omitzero"`           // when the update was released or first seen
	InstalledTime  time.Time `json:"InstalledTime,omitzero"`
	IDs            []string  `json:"IDs,omitempty"` // advisories and CVEs
	Reason         string    `json:"Reason,omitempty"`
	Repository     string    `json:"Repository,omitempty"`  // the source of Offered
	Replacement    string    `json:"Replacement,omitempty"` // name.arch of the offered package, if it differs from Name

	Selected bool `json:"-"` // the baseline or the order selects this patch
	Wanted   bool `json:"-"` // an installation should install the offered version

	Damage Damage `json:"-"` // set by an installation, if State is Failed
}

// Damage is what a failed patch has done to its host.
type Damage int

// Degrees of damage, from the least to the most serious.
const (
	Undamaged        Damage = iota // the earlier version is intact
	LeftUnconfigured               // a consequence of another package's failure
	LeftBroken                     // the package's own installation failed halfway
	LeftBootAtRisk                 // likewise, and the host needs the package to boot
)

// Critical reports whether the patch's compliance level or severity is critical.
func (p *Patch) Critical() bool {
	return p.Level == "CRITICAL" || strings.EqualFold(p.Severity, "Critical")
}

// Security reports whether the patch is classified as a security fix.
func (p *Patch) Security() bool {
	return p.Classification == SecurityClass || p.Classification == WindowsSecurityClass
}

// Report is the result of a scan or installation on one host.
type Report struct {
	Operation string    `json:"Operation"` // Scan or Install
	Command   string    `json:"Command,omitempty"`
	Product   string    `json:"Product"` // Debian12
	Baseline  string    `json:"Baseline"`
	Started   time.Time `json:"Started"`
	Ended     time.Time `json:"Ended"`

	Counts  map[State]int `json:"Counts"`
	Patches []Patch       `json:"Patches"` // omits compliant packages that have no update
	With    []string      `json:"With,omitempty"`
	Reboot  []string      `json:"Reboot,omitempty"`  // why the host needs a reboot
	Merge   []string      `json:"Merge,omitempty"`   // new configuration files from packages that are not merged yet
	Stopped []string      `json:"Stopped,omitempty"` // services that ran before the installation and are now down
	Drained string        `json:"Drained,omitempty"` // why the host is not back in service
	Notes   []string      `json:"Notes,omitempty"`   // non-fatal problems
	Error   string        `json:"Error,omitempty"`   // why the scan or installation failed

	Format  int    `json:"Format,omitempty"`  // ScanFormat; absent from agents that verify neither sources nor transactions
	Unknown string `json:"Unknown,omitempty"` // why compliance cannot be established, and the remedy
	Stale   string `json:"Stale,omitempty"`   // why the report no longer describes the host

	OtherSnapshot bool `json:"-"` // a client has set Stale because the host has another snapshot by now

	Pending      int      `json:"Pending"` // packages with an update, approved or not
	Security     Withheld `json:"Security"`
	Restart      []string `json:"Restart,omitempty"` // services and programs that run replaced code
	RebootOption string   `json:"RebootOption,omitempty"`
	Only         []string `json:"Only,omitempty"`
	Unmatched    []string `json:"Unmatched,omitempty"` // patterns of Only that match nothing on this host
	Plan         *Plan    `json:"Plan,omitempty"`
	Changes      []Change `json:"Changes,omitempty"` // made by this installation
	Rebooted     bool     `json:"Rebooted,omitempty"`
	Like         string   `json:"Like,omitempty"`     // the reference hosts
	Via          string   `json:"Via,omitempty"`      // the peer that sent the indexes
	Canary       bool     `json:"Canary,omitempty"`   // this host was the first in its run to install one of the versions
	Held         []string `json:"Held,omitempty"`     // versions that an undo puts on hold
	Released     []string `json:"Released,omitempty"` // versions whose hold has ended

	Snapshot *SnapshotUsed `json:"Snapshot,omitempty"`

	StoppedTime time.Time `json:"StoppedTime,omitzero"` // when the first service of Stopped was found down
	StoppedBy   string    `json:"StoppedBy,omitempty"`  // the command that found it so
	Snaps       []string  `json:"Snaps,omitempty"`      // installed, but not assessed

	// ReleaseSuite is what definition.ReleaseRepository selects, or "none". It is empty if the agent is
	// too old to know that value.
	ReleaseSuite string `json:"ReleaseSuite,omitempty"`
}

// ScanFormat is the Report.Format of this release.
const ScanFormat = 2

// UncoveredNote starts the note that counts the pending updates which a host's baseline does not approve.
const UncoveredNote = "the baseline does not cover "

// Withheld counts the packages with a security fix that an installation leaves out.
type Withheld struct {
	Waiting    int `json:"Waiting"` // approval date not reached
	Rejected   int `json:"Rejected"`
	Pinned     int `json:"Pinned"`     // pinned, held or excluded on the host
	Unapproved int `json:"Unapproved"` // no rule approves the fix
}

// Legacy reports whether the agent verified neither its sources nor the whole transaction.
func (r *Report) Legacy() bool { return r.Format < ScanFormat }

// Doubt returns why the report does not establish whether the host is compliant, or "".
func (r *Report) Doubt() string {
	switch {
	case r.Unknown != "":
		return r.Unknown
	case r.Product == "":
		return cmp.Or(r.Error, "the scan did not finish")
	case r.Stale != "":
		return fleet.ReasonStale + r.Stale
	}

	// An older agent reports stale package lists only in a note.
	for _, note := range r.Notes {
		if r.Legacy() && strings.Contains(note, definition.StaleListsNote) {
			return note
		}
	}
	return ""
}

// Of returns the patches in any of the given states.
func (r *Report) Of(states ...State) (all []Patch) {
	for _, p := range r.Patches {
		if slices.Contains(states, p.State) {
			all = append(all, p)
		}
	}
	return all
}

// Compliant reports whether the host has and runs all that its baseline approves, and patching has
// left no service down.
func (r *Report) Compliant() bool {
	for s, n := range r.Counts {
		if n > 0 && !s.Compliant() {
			return false
		}
	}
	runsOldCode := len(r.Reboot) > 0 || len(r.Restart) > 0
	return r.Error == "" && r.Doubt() == "" && !runsOldCode && len(r.Stopped) == 0
}

// Sort puts the patches that need attention first.
func (r *Report) Sort() {
	states := []State{Failed, Missing, InstalledRejects, PendingReboot, InstalledOther, Installed, NotApplicable}
	rank := func(p *Patch) int {
		switch {
		case p.Critical():
			return 0
		case p.Security():
			return 1
		}
		return 2
	}

	slices.SortFunc(r.Patches, func(a, b Patch) int {
		return cmp.Or(
			cmp.Compare(slices.Index(states, a.State), slices.Index(states, b.State)),
			cmp.Compare(rank(&a), rank(&b)),
			strings.Compare(a.Name, b.Name),
		)
	})
}

// Write writes the report in human-readable form.
func (r *Report) Write(w io.Writer) {
	line := func(format string, args ...any) {
		_, _ = fmt.Fprintf(w, format+"\n", args...) // writing a step's output never fails
	}
	list := func(label string, texts []string) {
		for _, text := range texts {
			line("%s: %s", label, text)
		}
	}

	if r.Error != "" {
		line("error: %s", r.Error)
	}
	if r.Unknown != r.Error && r.Unknown != "" {
		line("unknown: %s", r.Unknown)
	}
	line("%s: %s, baseline %s", r.Product, r.Summary(), r.Baseline)
	if r.Snapshot != nil {
		line("source: %s", r.Snapshot.Describe(r.Ended))
	}

	for _, p := range r.Patches {
		relevant := p.State != InstalledOther && p.State != NotApplicable
		if relevant || p.Offered != "" {
			line("  %s", p.String())
		}
	}

	list("comes with them", r.With)
	list("needs a reboot", r.Reboot)
	list("does not run any more", r.Stopped)
	list("to be merged", r.Merge)
	list("note", r.Notes)
	list("needs a restart", r.Restart)
	list("matches nothing", r.Unmatched)

	if r.Plan != nil && r.Operation == Scan {
		for _, s := range r.Plan.Steps {
			line("plan: %s", s)
		}
		list("plan: reboot", r.Plan.Reboot)
	}
	for _, c := range r.Changes {
		if c.State != Failed {
			line("done: %s", Step{Action: c.Action, Name: c.Name, From: c.From, To: c.To})
		}
	}
	if r.Drained != "" {
		line("drained: %s", r.Drained)
	}
}

// String formats the patch on one line.
func (p *Patch) String() string {
	text := fmt.Sprintf("%-10s %s %s", p.State, p.Name, p.Version)
	if p.Offered != "" {
		text += " -> " + strings.TrimSpace(p.Replacement+" "+p.Offered)
	}
	for _, s := range []string{p.Classification, p.Severity} {
		if s != "" {
			text += " " + s
		}
	}
	if p.Reason != "" {
		text += ": " + p.Reason
	}
	return text
}

// Summary returns a one-line summary of the report.
func (r *Report) Summary() string {
	var parts []string
	if r.Doubt() != "" {
		parts = append(parts, "unknown")
	}

	critical := 0
	for _, p := range r.Of(Missing, Failed) {
		if p.Critical() {
			critical++
		}
	}

	for _, s := range []State{Missing, Failed, InstalledRejects, PendingReboot} {
		if n := r.Counts[s]; n > 0 {
			parts = append(parts, fmt.Sprintf("%d %s", n, s))
		}
	}
	if len(parts) == 0 {
		parts = append(parts, "nothing is missing")
	}
	if critical > 0 {
		parts = append(parts, fmt.Sprintf("%d critical", critical))
	}
	return strings.Join(parts, ", ")
}
