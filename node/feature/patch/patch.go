// Package patch keeps the packages of a host as its baseline wants them: it sees what
// the host's own mirrors offer, says what is missing, and installs it.
//
//   - A run is a step of a command (Plugin). It is done by a process of its own (Work),
//     which goes on when the agent is started anew, as when fleet itself is upgraded.
//   - What is true is measured: after an installation the packages are looked at again,
//     and each patch has one of SSM's states by what is there, never by an exit code.
//   - A scan and an installation resolve the transaction with the same code (plan.go).
//     The installation runs nothing, and reboots for nothing, that is outside that plan.
//   - A host is compliant only if its sources can answer the baseline (evidence.go).
//   - Before anything is changed stands in state.json what is to follow: the script that
//     puts the host back into service runs also after a crash or a restart, by the
//     command itself or by Recover, else the host is shown as drained.
//   - Reference hosts can select the versions (like.go), and peers can replace the
//     mirrors (via.go).
//   - The leader permits each installation (permit.go), and asks how it went (standing.go).
//   - A timeout or cancel takes effect between transactions, never during one.
//   - Nobody is asked: package managers run without a terminal, and old configuration
//     files are kept.
//   - On Windows the same worker drives the Windows Update Agent (win*.go). There it ends
//     with the agent, and a timeout or cancel kills it; Part.Run finishes what it began.
//
// What approves a patch is pure and stands apart (decide.go), as does what reads each
// package manager's words (manager.go).
package patch

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"fleet/node/spec/definition"
)

// Document is SSM's document that scans and installs; Action is the kind of its step.
const (
	Document = definition.PatchDocument
	Action   = definition.PatchAction
)

// State is one of SSM's states of a patch.
type State string

// States.
const (
	Installed        State = "Installed"
	InstalledOther   State = "InstalledOther" // and not approved by the baseline
	PendingReboot    State = "InstalledPendingReboot"
	InstalledRejects State = "InstalledRejected"
	Missing          State = "Missing"
	Failed           State = "Failed"
	NotApplicable    State = "NotApplicable" // approved by name, and not on this host
)

// Compliant reports whether a host with a patch in this state is as it should be.
func (s State) Compliant() bool {
	return s == Installed || s == InstalledOther || s == NotApplicable
}

// Patch is one package, with the version that the host has and the one that it should
// have or could have.
type Patch struct {
	Name           string    `json:"Name"`              // openssl.amd64
	Version        string    `json:"Version,omitempty"` // installed
	Offered        string    `json:"Offered,omitempty"` // by the mirrors: approved where State is Missing
	State          State     `json:"State"`
	Classification string    `json:"Classification,omitempty"` // Security, Bugfix, ...
	Severity       string    `json:"Severity,omitempty"`       // as the distribution publishes it
	Level          string    `json:"Level,omitempty"`          // of compliance, by the baseline
	Since          time.Time `json:"Since,omitzero"`           // since when it is offered
	InstalledTime  time.Time `json:"InstalledTime,omitzero"`
	IDs            []string  `json:"IDs,omitempty"` // advisories and CVEs
	Reason         string    `json:"Reason,omitempty"`
	Repository     string    `json:"Repository,omitempty"`  // that has Offered
	Replacement    string    `json:"Replacement,omitempty"` // name.arch that Offered is a version of, if not Name

	selected bool // by the baseline or the order
	wanted   bool // an installation is to install Offered
}

// Critical reports whether it is critical that the patch is missing.
func (p *Patch) Critical() bool {
	return p.Level == "CRITICAL" || strings.EqualFold(p.Severity, "Critical")
}

// Security reports whether the patch is classified as a security fix.
func (p *Patch) Security() bool {
	return p.Classification == security || p.Classification == securityUpdates
}

// Report is what a host says of its patches.
type Report struct {
	Operation string    `json:"Operation"` // Scan or Install
	Command   string    `json:"Command,omitempty"`
	Product   string    `json:"Product"` // Debian12
	Baseline  string    `json:"Baseline"`
	Started   time.Time `json:"Started"`
	Ended     time.Time `json:"Ended"`

	Counts  map[State]int `json:"Counts"`
	Patches []Patch       `json:"Patches"` // but those of which nothing can be said but that they are installed
	With    []string      `json:"With,omitempty"`
	Reboot  []string      `json:"Reboot,omitempty"`  // why the host must be restarted
	Merge   []string      `json:"Merge,omitempty"`   // configuration files that packages brought and nobody has merged
	Stopped []string      `json:"Stopped,omitempty"` // services that ran before the installation and do not since
	Drained string        `json:"Drained,omitempty"` // why the host is not back in service
	Notes   []string      `json:"Notes,omitempty"`   // what went wrong on the way
	Error   string        `json:"Error,omitempty"`   // why the host could not be looked at, or was not patched

	Format       int      `json:"Format,omitempty"`  // scanFormat; absent from agents that verify neither sources nor transactions
	Unknown      string   `json:"Unknown,omitempty"` // why compliance cannot be established, and the remedy
	Stale        string   `json:"Stale,omitempty"`   // why the report no longer describes the host
	Pending      int      `json:"Pending"`           // packages with an update, approved or not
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
	Canary       bool     `json:"Canary,omitempty"`   // it was the first host of its run to install some version
	Held         []string `json:"Held,omitempty"`     // versions that an undo puts on hold
	Released     []string `json:"Released,omitempty"` // versions whose hold has ended
}

const scanFormat = 2

// Withheld counts the packages with a security fix that an installation leaves out.
type Withheld struct {
	Waiting    int `json:"Waiting"` // for the approval date
	Rejected   int `json:"Rejected"`
	Pinned     int `json:"Pinned"`     // or held or excluded on the host
	Unapproved int `json:"Unapproved"` // by any rule
}

// Legacy reports whether the agent verified neither its sources nor the whole transaction.
func (r *Report) Legacy() bool { return r.Format < scanFormat }

// Doubt is why the report does not establish whether the host is compliant; "" if it does.
func (r *Report) Doubt() string {
	switch {
	case r.Unknown != "":
		return r.Unknown
	case r.Product == "":
		return cmp.Or(r.Error, "the scan did not finish")
	case r.Stale != "":
		return "stale: " + r.Stale
	}
	for _, note := range r.Notes {
		if r.Legacy() && strings.Contains(note, definition.StaleListsNote) {
			return note
		}
	}
	return ""
}

// Of are the patches in one of some states.
func (r *Report) Of(states ...State) (all []Patch) {
	for _, p := range r.Patches {
		if slices.Contains(states, p.State) {
			all = append(all, p)
		}
	}
	return all
}

// Compliant reports whether the host has all that its baseline approves.
func (r *Report) Compliant() bool {
	for s, n := range r.Counts {
		if n > 0 && !s.Compliant() {
			return false
		}
	}
	return r.Error == "" && r.Doubt() == "" && len(r.Reboot)+len(r.Restart) == 0
}

// sort puts first what somebody has to do something about.
func (r *Report) sort() {
	rank := func(p *Patch) int {
		n := slices.Index([]State{Failed, Missing, InstalledRejects, PendingReboot, InstalledOther, Installed, NotApplicable}, p.State) * 4
		switch {
		case p.Critical():
		case p.Security():
			n++
		default:
			n += 2
		}
		return n
	}
	slices.SortFunc(r.Patches, func(a, b Patch) int { return cmp.Or(cmp.Compare(rank(&a), rank(&b)), strings.Compare(a.Name, b.Name)) })
}

// Write writes the report for people.
func (r *Report) Write(w io.Writer) {
	line := func(format string, args ...any) { _, _ = fmt.Fprintf(w, format+"\n", args...) } // the output of a step never fails
	if r.Error != "" {
		line("error: %s", r.Error)
	}
	if r.Unknown != r.Error && r.Unknown != "" {
		line("unknown: %s", r.Unknown)
	}
	line("%s: %s, baseline %s", r.Product, r.Summary(), r.Baseline)
	for _, p := range r.Patches {
		if p.State != InstalledOther && p.State != NotApplicable || p.Offered != "" {
			line("  %s", p.String())
		}
	}
	for _, l := range []struct {
		what string
		all  []string
	}{
		{"comes with them", r.With}, {"needs a reboot", r.Reboot}, {"does not run any more", r.Stopped}, {"to be merged", r.Merge}, {"note", r.Notes},
		{"needs a restart", r.Restart}, {"matches nothing", r.Unmatched},
	} {
		for _, text := range l.all {
			line("%s: %s", l.what, text)
		}
	}
	if r.Plan != nil && r.Operation == Scan {
		for _, s := range r.Plan.Steps {
			line("plan: %s", s)
		}
		for _, why := range r.Plan.Reboot {
			line("plan: reboot: %s", why)
		}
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

// String is the patch on one line.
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

// Summary is the report in a few words.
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
