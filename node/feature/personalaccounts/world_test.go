package personalaccounts

// These fakes stand in for a host with the single account kim, and for its voters. Tests use them
// inside synctest, so that hours pass at once.

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/system/process"
)

var kim = fleet.PersonalAccount{Owner: strings.Repeat("a", 32), Name: "kim", UID: 2_010_000_001}

// A world is a host with its voters. It outlasts the agents that run on it.
type world struct {
	t  *testing.T
	mu sync.Mutex

	account      string              // "locked", or the groups
	jobs         map[string][]string // the groups of each background job, by its name
	told         []string            // what kim's terminals have shown
	saved        []byte
	lockFailures int

	access     map[fleet.CommandID]*access // by session
	votersDown bool
	left       bool
	audited    []string
}

// access is a login or an approval of kim.
type access struct {
	name    fleet.OperatorName
	groups  []string
	expires time.Time // zero if it does not
	revoked bool
}

func newWorld(t *testing.T) *world {
	return &world{t: t, account: "locked", jobs: map[string][]string{}, access: map[fleet.CommandID]*access{}}
}

func login() *access { return &access{name: "login"} }

func approvedSudo(d time.Duration) *access {
	return &access{name: "approval", groups: []string{"sudo"}, expires: time.Now().Add(d)}
}

// An agent is a running Part.
type agent struct {
	*Part
	stop func()
}

// startAgent starts an agent that has a guard.
func (w *world) startAgent() agent {
	p := newPart(w, w, w, discardLog)
	p.startGuard = func(context.Context) error { return nil }
	return w.run(p)
}

func (w *world) run(p *Part) agent {
	ctx, cancel := context.WithCancel(w.t.Context())
	var running sync.WaitGroup
	running.Go(func() { testcheck.NoError(w.t, p.Run(ctx)) })
	stop := func() {
		cancel()
		running.Wait()
	}
	w.t.Cleanup(stop)
	synctest.Wait()
	return agent{p, stop}
}

// guardFor does what the guard does while no agent runs.
func (w *world) guardFor(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); {
		p := newPart(w, noVoters{}, w, discardLog)
		p.reviewUnattended(w.t.Context(), false)
		time.Sleep(p.untilNextReview())
	}
}

// open opens a session, and returns the groups that its login lacks, and its notices.
func (w *world) open(a agent, session fleet.CommandID, by *access) (without, notices []string) {
	w.t.Helper()
	w.change(func() { w.access[session] = by })
	grant := fleet.AccountGrant{Account: kim, Groups: by.groups}
	account, notices, err := a.acquire(w.t.Context(), session, grant.Digest())
	testcheck.NoError(w.t, err)
	return account.LoginGroups, notices
}

// leaveJob opens a session that starts a background job and disconnects.
func (w *world) leaveJob(a agent, name string, by *access) {
	w.t.Helper()
	w.open(a, fleet.CommandID(name), by)
	w.change(func() { w.jobs[name] = by.groups })
	a.Release(w.t.Context(), fleet.CommandID(name))
}

func (w *world) change(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

func (w *world) wait(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// want checks the state of the account, and the jobs that are running.
func (w *world) want(when, account string, jobs ...string) {
	w.t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()

	var running []string
	for name := range w.jobs {
		running = append(running, name)
	}
	slices.Sort(running)
	if w.account != account || !slices.Equal(running, jobs) {
		w.t.Errorf("%s: the account is %s with the jobs %q, want %s with %q", when, w.account, running, account, jobs)
	}
}

// wantLines checks that each of the lines contains its text.
func (w *world) wantLines(what string, lines *[]string, texts ...string) {
	w.t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	if !slices.EqualFunc(*lines, texts, strings.Contains) {
		w.t.Errorf("%s: got %q, want lines with %q", what, *lines, texts)
	}
}

// The methods of database.

func (*world) list() ([]fleet.PersonalAccount, error)              { return []fleet.PersonalAccount{kim}, nil }
func (*world) create(context.Context, fleet.PersonalAccount) error { return nil }

func (w *world) unlock(_ context.Context, _ fleet.PersonalAccount, groups []string) error {
	w.change(func() { w.account = fmt.Sprint(groups) })
	return nil
}

func (w *world) lock(context.Context, fleet.PersonalAccount) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.lockFailures > 0 {
		w.lockFailures--
		return errors.New("the disk is full")
	}
	w.account = "locked"
	return nil
}

// lookUp returns the groups to leave out in place of those to keep.
func (*world) lookUp(_ context.Context, _ fleet.PersonalAccount, without []string) (process.Account, error) {
	return process.Account{LoginGroups: without}, nil
}

func (w *world) processes(_ fleet.PersonalAccount, s selection) (found []userProcess, _ error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for name, groups := range w.jobs {
		if s.isEverything() || len(missingFrom(groups, s.groups)) < len(s.groups) {
			found = append(found, userProcess{procStatus: procStatus{name: name}})
		}
	}
	return found, nil
}

func (w *world) kill(_ context.Context, a fleet.PersonalAccount, s selection) error {
	found, err := w.processes(a, s)
	for _, p := range found {
		w.change(func() { delete(w.jobs, p.name) })
	}
	return err
}

func (w *world) tell(_ fleet.PersonalAccount, text string) {
	w.change(func() { w.told = append(w.told, text) })
}

// The methods of store.

func (w *world) load() (content []byte, _ error) {
	w.change(func() { content = w.saved })
	return content, nil
}

func (w *world) save(content []byte) error {
	w.change(func() { w.saved = content })
	return nil
}

// The methods of voters.

var errVotersDown = errors.New("no voter responded")

func (w *world) terms(_ context.Context, request *rpc.RecordRequest) (*rpc.RecordResponse, error) {
	w.mu.Lock()
	defer w.mu.Unlock()

	a := w.access[request.Command]
	terms := &rpc.RecordResponse{Personal: &fleet.AccountGrant{Account: kim, Groups: a.groups}, Signer: &rpc.Signer{Name: a.name}}
	switch {
	case w.votersDown:
		return nil, errVotersDown
	case a.revoked:
		return nil, fleet.Errorf(fleet.Denied, "%s was revoked", a.name).Because(fleet.SessionRevoked)
	case a.expires.IsZero():
		return terms, nil
	case !time.Now().Before(a.expires):
		return nil, fleet.Errorf(fleet.Denied, "%s expired", a.name).Because(fleet.SessionExpired)
	}
	terms.Left = time.Until(a.expires)
	return terms, nil
}

func (w *world) report(_ context.Context, uses []rpc.GroupUse) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.votersDown {
		return errVotersDown
	}

	for _, use := range uses {
		stage, user := "start", "session"
		if use.Ended {
			stage = "end"
		}
		if use.Jobs {
			user = "jobs of"
		}
		w.audited = append(w.audited, fmt.Sprintf("%s: %s %s with %v from %s", stage, user, use.Session, use.From.Grant.Groups, use.From.Signer.Name))
	}
	return nil
}

func (w *world) hasLeft() (left bool) {
	w.change(func() { left = w.left })
	return left
}
