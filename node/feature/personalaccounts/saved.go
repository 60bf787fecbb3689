package personalaccounts

// The holds are saved in /run, so that they last exactly as long as the processes that they cover:
// through a restart of the agent, but not through a reboot. A full disk does not affect them there.

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/lib/private"
	"fleet/node/spec/accountname"
)

const (
	statePrefix  = "/run/fleet-personal-"
	stateVersion = 1
	maxStateFile = 16 << 20
)

// savedState is what one agent or guard leaves for the next.
type savedState struct {
	Version int
	Holds   []*hold
	Notices map[string][]string // for each owner's next session
	Uses    []timedUse          // those that were reported as started
	Unsent  []*timedUse
}

func (s *savedState) isEmpty() bool {
	return len(s.Holds) == 0 && len(s.Notices) == 0 && len(s.Uses) == 0 && len(s.Unsent) == 0
}

// store keeps a savedState in its encoded form. nil stands for an empty one.
type store interface {
	load() ([]byte, error)
	save(content []byte) error
}

func parseState(content []byte) (s savedState, _ error) {
	if content == nil {
		return savedState{}, nil
	}
	if err := json.Unmarshal(content, &s); err != nil {
		return savedState{}, err
	}
	if s.Version != stateVersion {
		return savedState{}, fmt.Errorf("version %d is not supported", s.Version)
	}
	if slices.Contains(s.Holds, nil) || slices.Contains(s.Unsent, nil) {
		return savedState{}, errors.New("an item is empty")
	}

	for _, h := range s.Holds {
		if err := accountname.Check(h.Grant.Account); err != nil {
			return savedState{}, err
		}
		if h.Confirmed.After(time.Now()) { // the clock was set back, which must not prolong the hold
			h.Confirmed = time.Now()
		}
	}
	return s, nil
}

// loadLocked reads the saved holds, once. It gives every other personal account one that has ended.
func (p *Part) loadLocked() error {
	if p.loaded {
		return nil
	}
	accounts, err := p.db.list()
	if err != nil {
		return err
	}

	content, err := p.store.load()
	var saved savedState
	if err == nil {
		saved, err = parseState(content)
	}
	if err != nil {
		p.log().Error("cannot read the saved access of personal accounts; their jobs are killed", "err", err)
	}

	saved.Holds = append(saved.Holds, p.state.Holds...) // sessions may have opened while the list failed
	p.state = saved
	p.loaded = true

	held := p.accountsLocked()
	for _, account := range accounts {
		if !slices.Contains(held, account) {
			p.state.Holds = append(p.state.Holds, &hold{Grant: fleet.AccountGrant{Account: account}, Over: reasonUnknown})
		}
	}
	return nil
}

// saveLocked only logs a failure, because the next review saves again.
func (p *Part) saveLocked() {
	if !p.loaded {
		return // the file still has the previous agent's holds
	}

	var content []byte
	var err error
	if !p.state.isEmpty() {
		p.state.Version = stateVersion
		content, err = json.Marshal(&p.state)
	}
	if err == nil {
		err = p.store.save(content)
	}
	if err != nil {
		p.log().Error("cannot save the access of personal accounts", "err", err)
	}
}

// stateFile is the store of an agent or a guard. An agent keeps a shared lock from its first use of the
// file until it exits, and the guard acts only with an exclusive one.
type stateFile struct {
	base string   // the path without its extension
	lock *os.File // nil until it is locked
}

func newStateFile(id fleet.ID) *stateFile {
	return &stateFile{base: statePrefix + string(id)}
}

func (f *stateFile) path() string      { return f.base + ".json" }
func (f *stateFile) lockPath() string  { return f.base + ".lock" }
func (f *stateFile) guardPath() string { return f.base + ".guard" }

// takeOver waits until the guard has finished its current review, and keeps it from starting another.
func (f *stateFile) takeOver() (err error) {
	if f.lock == nil {
		f.lock, err = lockShared(f.lockPath())
	}
	return err
}

func (f *stateFile) load() ([]byte, error) {
	if _, err := os.Stat(f.path()); !canManageAccounts() || errors.Is(err, fs.ErrNotExist) {
		return nil, nil // most hosts never have a personal account, and get no files
	}
	if err := f.takeOver(); err != nil {
		return nil, err
	}

	content, err := bounded.ReadFile(f.path(), maxStateFile)
	if errors.Is(err, fs.ErrNotExist) { // the guard has just ended the last hold
		return nil, nil
	}
	return content, err
}

func (f *stateFile) save(content []byte) error {
	if content != nil {
		if err := f.takeOver(); err != nil {
			return err
		}
		return private.Replace(f.path(), content, 0o600)
	}

	if f.lock == nil {
		return nil // there has been no file
	}
	if err := os.Remove(f.path()); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
