package patch

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"fleet/node/private"
)

// Saved is what a host remembers of its patches, in patch/state.json of the data
// directory. It is the host's own word to itself, and readable by root alone: scripts
// may stand in it.
type Saved struct {
	Seen    times    `json:"Seen,omitempty"`    // of versions that the distribution gives no date
	Open    *Run     `json:"Open,omitempty"`    // began and is not over
	Changes []Change `json:"Changes,omitempty"` // the newest last
	Last    *Report  `json:"Last,omitempty"`

	LastNoReboot time.Time `json:"LastNoReboot,omitzero"` // installation that left the restart to others
}

// Run is an installation on the way.
type Run struct {
	Order    Order     `json:"Order"`
	Began    time.Time `json:"Began"`
	Services []string  `json:"Services,omitempty"` // that ran before it
	Tried    []Patch   `json:"Tried,omitempty"`    // what it installs
	Drained  bool      `json:"Drained,omitempty"`  // the script before it began, and that after it has not succeeded
	Ready    bool      `json:"Ready,omitempty"`    // the script before it succeeded
	Failed   bool      `json:"Failed,omitempty"`   // the script after it ran and did not succeed
	Restarts bool      `json:"Restarts,omitempty"` // all is installed, and the host restarts for it

	Failures map[string]string `json:"Failures,omitempty"` // why packages were not installed, for after a restart
}

// Change is a package that was installed.
type Change struct {
	At      time.Time `json:"At"`
	Command string    `json:"Command"`
	Name    string    `json:"Name"`
	From    string    `json:"From"`
	To      string    `json:"To"`
	State   State     `json:"State"`
	Reason  string    `json:"Reason,omitempty"`
}

const maxChanges = 500

func statePath(dir string) string { return filepath.Join(dir, "state.json") }

// Load reads what a host remembers; nothing where it never looked.
func Load(dir string) (*Saved, error) {
	s := &Saved{Seen: times{}}
	b, err := os.ReadFile(statePath(dir))
	if errors.Is(err, fs.ErrNotExist) {
		return s, nil
	}
	if err == nil {
		err = json.Unmarshal(b, s)
	}
	if err != nil {
		return nil, fmt.Errorf("what this host remembers of its patches: %w", err)
	}
	if s.Seen == nil {
		s.Seen = times{}
	}
	return s, nil
}

// save writes it so that it is there whole after a loss of power.
func (s *Saved) save(dir string) error {
	if over := len(s.Changes) - maxChanges; over > 0 {
		s.Changes = s.Changes[over:]
	}
	b, err := json.Marshal(s)
	if err != nil {
		return err
	}
	return private.Replace(statePath(dir), b, 0o600)
}
