// Package drain takes a host out of service and returns it, for patching, reboots, associations and people.
//
// Each of those owners takes a hold, which stores its three scripts: "before" drains the host, "after"
// returns it to service, and "health" checks it. The host returns only when the last hold ends. The after
// and health scripts of all owners run then (return.go).
//
// The holds are in one file, because the patch worker is a process of its own, and can outlive the agent.
// Part reports them to the leader, and asks it for a turn in the host's cluster (turn.go).
package drain

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/filelock"
	"fleet/node/lib/private"
	"fleet/node/lib/shorten"
	"fleet/node/lib/sleep"
	"fleet/node/system/hookscript"
)

// DirName is the folder in the data directory that has the holds.
const DirName = "drain"

const (
	holdsFile = "holds.json"
	lockFile  = "lock"

	format   = 1
	lockPoll = 200 * time.Millisecond
)

// Scripts runs an owner's scripts; see hookscript.Runner.
type Scripts interface {
	Run(ctx context.Context, name, script string, env ...string) error
	RunAfter(ctx context.Context, script, problem string) error
	AwaitHealth(ctx context.Context, script, phase string, timeout time.Duration) error
}

// A Script is stored with the command that brought it, because it is repeated only while that command's
// author may still run it. The script of an association has no command.
type Script struct {
	Text string `json:"Text,omitempty"`
	From string `json:"From,omitempty"`
}

// NewScript joins the lines of a script that a command has brought.
func NewScript(lines []string, command string) Script {
	if len(lines) == 0 {
		return Script{}
	}
	return Script{Text: strings.Join(lines, "\n"), From: command}
}

// A Hold is one owner's reason for keeping the host out of service.
type Hold struct {
	Kind   fleet.HoldKind `json:"Kind"`
	Owner  string         `json:"Owner"`
	Since  time.Time      `json:"Since"`
	Reason string         `json:"Reason,omitempty"` // in a person's words

	Before Script `json:"Before,omitzero"`
	After  Script `json:"After,omitzero"`
	Health Script `json:"Health,omitzero"`

	// ScriptsUnknown is set for a hold from release 0.6.0, which did not store an association's scripts.
	ScriptsUnknown bool `json:"ScriptsUnknown,omitempty"`

	Run     fleet.CommandID `json:"Run,omitempty"`     // the command or run that is changing the host
	Waiting bool            `json:"Waiting,omitempty"` // the owner is done, and its scripts wait for the other holds to end
	Problem string          `json:"Problem,omitempty"` // why that change failed, for the after script

	// Failure is why the last attempt did not return the host. Every reader sees it, so it quotes no output.
	Failure string `json:"Failure,omitempty"`

	Sick      bool      `json:"Sick,omitempty"`     // a health script has failed, and has not passed since
	Trials    int       `json:"Trials,omitempty"`   // how often it has failed in service
	LastTrial time.Time `json:"LastTrial,omitzero"` // when it last did
}

// replaces reports whether h takes over from an earlier hold. That requires the same before script, because
// otherwise h's after script would not undo the earlier drain. An association always has one hold.
func (h *Hold) replaces(earlier *Hold) bool {
	if h.Kind != earlier.Kind {
		return false
	}
	switch h.Kind {
	case fleet.HoldByAssociation:
		return h.Owner == earlier.Owner
	case fleet.HoldByPerson:
		return h.Owner == earlier.Owner && (h.Before.Text == "" || h.Before.Text == earlier.Before.Text)
	}
	return h.Before.Text == earlier.Before.Text
}

// takeScripts copies the scripts of a hold that replaces h. A command cannot drop a script by omitting it,
// but the new version of an association has all of its scripts.
func (h *Hold) takeScripts(newer *Hold) {
	h.ScriptsUnknown = false
	if h.Kind == fleet.HoldByAssociation {
		h.Before, h.After, h.Health = newer.Before, newer.After, newer.Health
		return
	}
	h.Before = cmp.Or(newer.Before, h.Before)
	h.After = cmp.Or(newer.After, h.After)
	h.Health = cmp.Or(newer.Health, h.Health)
}

// Summary returns what other hosts and users see of the hold.
func (h *Hold) Summary() fleet.Hold {
	var state string
	switch {
	case h.Run != "":
		state = "in progress"
	case h.Failure != "":
		state = h.Failure
	case h.Waiting:
		state = "finished"
	}

	reason := cmp.Or(h.Reason, state)
	if h.Reason != "" && state != "" {
		reason = shorten.Text(h.Reason, fleet.MaxHoldReason/2) + "; " + state
	}
	return fleet.Hold{
		Kind:   h.Kind,
		Owner:  h.Owner,
		Since:  fleet.InstantOf(h.Since.UnixNano()),
		Reason: shorten.Text(reason, fleet.MaxHoldReason),
		Failed: h.Failure != "" && h.Run == "",
	}
}

// record is the content of holdsFile.
type record struct {
	Format int     `json:"Format"`
	Holds  []*Hold `json:"Holds,omitempty"` // oldest first

	// Returning means that the after scripts have started, and the health scripts have not passed yet.
	// If that outlasts its process, the host may be in service despite its holds.
	Returning bool `json:"Returning,omitempty"`
}

func (r *record) summaries() (all []fleet.Hold) {
	for _, h := range r.Holds {
		all = append(all, h.Summary())
	}
	return all
}

func (r *record) replacedBy(h *Hold) *Hold {
	if i := slices.IndexFunc(r.Holds, h.replaces); i >= 0 {
		return r.Holds[i]
	}
	return nil
}

// put adds a hold, or updates the one that it replaces, and returns the stored hold.
func (r *record) put(h Hold, now time.Time) (*Hold, error) {
	if earlier := r.replacedBy(&h); earlier != nil {
		earlier.takeScripts(&h)
		earlier.Owner = h.Owner
		earlier.Reason = cmp.Or(h.Reason, earlier.Reason)
		earlier.Run = h.Run
		earlier.Waiting = false
		return earlier, nil
	}

	if len(r.Holds) >= fleet.MaxHolds {
		return nil, fmt.Errorf("the host has reached the limit of %d holds; end them with fleet node release", fleet.MaxHolds)
	}
	if h.Since.IsZero() {
		h.Since = now
	}
	r.Holds = append(r.Holds, &h)
	return &h, nil
}

// Holds gives access to a host's holds. Any number of processes can use them at once.
type Holds struct {
	Dir string
	Now func() time.Time

	// Changed is called after each change that is made through this value. It may be nil.
	Changed func()

	quiet Scripts // replaces the shell for the scripts of other owners in tests
}

// List returns the holds, oldest first. It does not wait for an owner's scripts.
func (hs Holds) List() ([]*Hold, error) {
	r, err := hs.load()
	if err != nil {
		return nil, err
	}
	return r.Holds, nil
}

// Summaries returns the Summary of each hold.
func (hs Holds) Summaries() ([]fleet.Hold, error) {
	r, err := hs.load()
	if err != nil {
		return nil, err
	}
	return r.summaries(), nil
}

// Any reports whether the host is known to be out of service.
func (hs Holds) Any() bool {
	holds, err := hs.List()
	return err == nil && len(holds) > 0
}

const failedDrain = "the --before script failed"

// Take stores a hold and runs its before script. The hold stays even if that fails.
func (hs Holds) Take(ctx context.Context, h Hold, scripts Scripts) error {
	return hs.update(ctx, func(r *record) error {
		stored, err := r.put(h, hs.Now())
		if err != nil {
			return err
		}

		// The hold must be durable first, or a crash could leave the host out of service unnoticed.
		if err := hs.save(r); err != nil {
			return err
		}
		if err = scripts.Run(ctx, hookscript.Before, h.Before.Text); err != nil {
			err = fmt.Errorf("the --before script failed: %w", err)
		}
		if h.Kind != fleet.HoldByPerson {
			return err
		}

		// A person's command ends here, and does not call Return.
		stored.Run = ""
		if err != nil {
			stored.Failure = failedDrain
		} else if stored.Failure == failedDrain && h.Before.Text != "" {
			stored.Failure = ""
		}
		return errors.Join(err, hs.save(r))
	})
}

// Adopt stores a hold for a host that is out of service already.
func (hs Holds) Adopt(ctx context.Context, h Hold) error {
	return hs.update(ctx, func(r *record) error {
		if r.replacedBy(&h) != nil {
			return nil
		}
		if _, err := r.put(h, hs.Now()); err != nil {
			return err
		}
		return hs.save(r)
	})
}

// Forget removes holds without running their scripts, because the host has returned by other means.
func (hs Holds) Forget(ctx context.Context, which func(*Hold) bool) error {
	if holds, err := hs.List(); err != nil || !slices.ContainsFunc(holds, which) {
		return err
	}
	return hs.update(ctx, func(r *record) error {
		r.Holds = slices.DeleteFunc(r.Holds, which)
		return hs.save(r)
	})
}

// update calls change with the record, under the lock. Owners keep the lock while their scripts run, so that
// those never overlap.
func (hs Holds) update(ctx context.Context, change func(*record) error) error {
	if err := os.MkdirAll(hs.Dir, 0o700); err != nil {
		return err
	}
	for {
		release, ok, err := filelock.Try(filepath.Join(hs.Dir, lockFile))
		if err != nil {
			return err
		}
		if ok {
			defer release()
			break
		}
		if !sleep.For(ctx, lockPoll) {
			return context.Cause(ctx)
		}
	}

	r, err := hs.load()
	if err != nil {
		return err
	}
	return change(r)
}

// load returns a record with Format 0 if the host has never had a hold.
func (hs Holds) load() (*record, error) {
	b, err := os.ReadFile(filepath.Join(hs.Dir, holdsFile))
	if errors.Is(err, fs.ErrNotExist) {
		return new(record), nil
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read whether the host is in service: %w", err)
	}

	r, err := parseRecord(b)
	if err != nil {
		return nil, fmt.Errorf("cannot read whether the host is in service; run fleet doctor on it: %w", err)
	}
	return r, nil
}

func parseRecord(b []byte) (*record, error) {
	r := new(record)
	if err := json.Unmarshal(b, r); err != nil {
		return nil, err
	}
	if r.Format != format {
		return nil, fmt.Errorf("%s has the unknown format %d", holdsFile, r.Format)
	}
	if len(r.Holds) > fleet.MaxHolds || slices.Contains(r.Holds, nil) {
		return nil, fmt.Errorf("%s has invalid holds", holdsFile)
	}
	return r, nil
}

func (hs Holds) save(r *record) error {
	r.Format = format
	b, err := json.Marshal(r)
	if err == nil {
		err = private.Replace(filepath.Join(hs.Dir, holdsFile), b, 0o600)
	}
	if err != nil {
		return fmt.Errorf("cannot record whether the host is in service: %w", err)
	}

	if hs.Changed != nil {
		hs.Changed()
	}
	return nil
}
