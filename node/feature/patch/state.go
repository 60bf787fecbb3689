package patch

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"fleet/node/lib/private"
	"fleet/node/spec/patchspec"
	"fleet/node/system/patchscan"
)

// Saved is a host's local patch state, stored in patch/state.json in the data directory. Only
// root can read the file, because it can contain scripts.
type Saved struct {
	Seen    patchscan.FirstSeen `json:"Seen,omitempty"`    // first-seen times, for versions without a release date
	Open    *Run                `json:"Open,omitempty"`    // the unfinished installation, if any
	Changes []patchspec.Change  `json:"Changes,omitempty"` // oldest first
	Last    *patchspec.Report   `json:"Last,omitempty"`

	// Outside has the changes that no patch run made, oldest first. They are found by comparing with
	// Known, the packages at the last scan, which is nil while an installation changes them.
	Outside []patchspec.Change `json:"Outside,omitempty"`
	Known   []string           `json:"Known,omitempty"`

	LastNoReboot time.Time `json:"LastNoReboot,omitzero"` // last installation that deferred a needed reboot

	Fixes    map[string][]patchscan.KnownFix `json:"Fixes,omitempty"`    // by name.arch
	Refresh  string                          `json:"Refresh,omitempty"`  // why the last refresh of the sources failed
	Packages string                          `json:"Packages,omitempty"` // digest of the installed packages that Last describes, or the Windows build
	Due      time.Time                       `json:"Due,omitzero"`       // when the next waiting update of Last is approved

	// AdvisoriesImported is the voters' last answer to whether they have advisories for this host's release.
	AdvisoriesImported bool `json:"AdvisoriesImported,omitempty"`

	Unfinished map[string]unfinished `json:"Unfinished,omitempty"` // by "name.arch version"

	Trouble string            `json:"Trouble,omitempty"` // see updateTroubleState
	Health  []string          `json:"Health,omitempty"`  // the health script, until it passes
	Undone  map[string]string `json:"Undone,omitempty"`  // the newest version on hold, by name.arch

	// PackagesDamaged means that the last scan found a broken package, or that none has followed the last change.
	PackagesDamaged bool `json:"PackagesDamaged,omitempty"`

	// PendingHolds are undone versions that this host has not been offered yet, as "name.arch version".
	PendingHolds []string `json:"PendingHolds,omitempty"`

	// HealthFrom is the command that brought Health. Release 0.4.0 did not record it.
	HealthFrom string `json:"HealthFrom,omitempty"`

	// Unchecked are the services that ran before a failed installation, until an order has checked them without being interrupted.
	Unchecked []string `json:"Unchecked,omitempty"`
	MayVanish []string `json:"MayVanish,omitempty"` // see Run.MayVanish

	Probation map[string]ServiceUpdate `json:"Probation,omitempty"` // the recently updated services, by name

	// These describe the services in Last.Stopped. WatchSeconds also applies to Unchecked.
	WatchSeconds int               `json:"WatchSeconds,omitempty"` // how long one must run to count as recovered
	UnitFiles    map[string]string `json:"UnitFiles,omitempty"`    // the UnitFileState of each, by name

	wasHeld bool // patching had a failed hold when the state was saved

	// See holds060.go.
	fromOldRelease bool
	oldRun         *Run
}

// Run is an installation in progress.
type Run struct {
	Order    Order             `json:"Order"`
	Began    time.Time         `json:"Began"`
	Services []string          `json:"Services,omitempty"` // services that were running beforehand
	Tried    []patchspec.Patch `json:"Tried,omitempty"`    // the patches to install
	Drained  bool              `json:"Drained,omitempty"`  // it has a before or after script
	Ready    bool              `json:"Ready,omitempty"`    // the before script succeeded
	Restarts bool              `json:"Restarts,omitempty"` // the packages are installed, and the host is rebooting

	Failures map[string]string `json:"Failures,omitempty"` // why packages were not installed; saved across a reboot

	Plan      *patchspec.Plan `json:"Plan,omitempty"`
	Unmatched []string        `json:"Unmatched,omitempty"`
	Before    []string        `json:"Before,omitzero"` // the installed packages, until the changes are recorded

	Watch   int    `json:"Watch,omitempty"`   // seconds, if the leader made this host a canary
	Problem string `json:"Problem,omitempty"` // why the installation failed

	MayVanish []string `json:"MayVanish,omitempty"` // those of Services whose unit may cease to exist
	Updated   []string `json:"Updated,omitempty"`   // the running services whose packages are replaced

	// These are only for release 0.6.0; see holds060.go.
	Failed    bool   `json:"Failed,omitempty"`    // the run has ended, and has left the host drained
	Unhealthy bool   `json:"Unhealthy,omitempty"` // because its health check failed
	AfterFrom string `json:"AfterFrom,omitempty"` // the command that brought Order.After, if not Order.Command
}

// maxChanges is how many changes a host keeps, unless its last installation made more.
// Voters keep all of them for a year.
const maxChanges = 2000

func statePath(dir string) string { return filepath.Join(dir, "state.json") }

// Load reads the patch state in dir. The state is empty if the host has never been scanned.
func Load(dir string) (*Saved, error) {
	b, err := os.ReadFile(statePath(dir))
	if errors.Is(err, fs.ErrNotExist) {
		return &Saved{Seen: patchscan.FirstSeen{}}, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the patch state: %w", err)
	}
	var stored storedState
	if err := json.Unmarshal(b, &stored); err != nil {
		return nil, fmt.Errorf("the patch state is damaged; run fleet doctor on this host: %w", err)
	}

	s := stored.withoutOldRun()
	if s.Seen == nil {
		s.Seen = patchscan.FirstSeen{}
	}
	return s, nil
}

// save writes the state atomically and durably.
func (s *Saved) save(dir string) error {
	// Drop the oldest changes, but none of the latest command.
	for len(s.Changes) > maxChanges && s.Changes[0].Command != s.Changes[len(s.Changes)-1].Command {
		s.Changes = s.Changes[1:]
	}

	stored, err := s.withOldRun(holdsBeside(dir))
	if err != nil {
		return err
	}
	b, err := json.Marshal(stored)
	if err != nil {
		return err
	}
	return private.Replace(statePath(dir), b, 0o600)
}
