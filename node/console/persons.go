package console

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"slices"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator/approvals"
	"fleet/node/operator/logins"
)

const (
	maxSessions       = 200
	maxPersonSessions = 8
	maxStreams        = 512 // half of package inbound's connection limit; the rest is for ordinary requests
	maxPersonStreams  = 64
	maxEndings        = 1024 // logout reasons kept until a page requests them

	leaseCheckEvery = 15 * time.Second

	// keepConnections is how long after the last user input a session keeps its idle connections.
	// It is short because voters limit their connections.
	keepConnections = 5 * time.Second
)

// An ending is why a session has ended.
type ending string

func (e ending) Error() string        { return string(e) }
func (e ending) Is(target error) bool { return target == errLoggedOut }

const (
	endedIdle     ending = "You were logged out because you did not use the console for a while."
	endedExpired  ending = "Your login has expired."
	endedRejected ending = "Your login was revoked or suspended."
	endedReplaced ending = "You were logged out because you logged in from too many other browsers."
)

type endedSession struct {
	key    digest
	reason ending
}

// A person is the login behind a session of a shared console.
type person struct {
	name  fleet.OperatorName
	until time.Time // lease expiry; guarded by loginTable.mu
	user  *user
}

// startSession returns the token of a new session for a lease. The key stays in the session's user.
func (s *Server) startSession(ctx context.Context, lease *fleet.PlanLoginResult, key identity.PrivateKey) (string, error) {
	cred, err := s.shared.Fleet.Credential(ctx, lease.Name, key)
	if err != nil {
		return "", err
	}

	login := &currentLogin{key: key, until: time.Unix(lease.Until, 0)}
	cfg := s.cfg
	cfg.Connect = func(ctx context.Context, stale bool) (*client.Client, error) {
		return s.shared.Fleet.OpenRenewable(ctx, cred, stale, login.signingKey)
	}
	u, err := newUser(ctx, cfg)
	if err != nil {
		return "", err
	}

	// All sessions of a person share one keyring, so that their access requests outlast a logout.
	keys, _ := s.shared.keyrings.LoadOrStore(lease.Name, u.keys)
	u.keys = keys.(*approvals.Keyring)
	u.login = login

	token, in, err := s.logins.add(&person{name: lease.Name, until: login.expiry(), user: u})
	if err != nil {
		u.close()
		return "", err
	}

	checks := time.NewTicker(s.shared.leaseCheck)
	s.streams.Go(func() { s.watch(in, checks) })
	return token, nil
}

// watch runs for the lifetime of a session. It periodically releases idle connections and
// outdated cached hosts, and checks that the lease is still valid. It closes the user's
// clients when the session ends.
func (s *Server) watch(in *session, lease *time.Ticker) {
	defer in.person.user.close()
	idle := time.NewTicker(checkEvery)
	defer idle.Stop()
	defer lease.Stop()

	for {
		select {
		case <-in.ctx.Done():
			return
		case <-lease.C:
			s.checkLease(in.ctx, in)
		case <-idle.C:
			in.person.user.dropOutdated()
		}

		sinceInput := s.logins.timeout - s.logins.timeUntilExpiry(in)
		if sinceInput > keepConnections {
			in.person.user.closeIdle()
		}
	}
}

// checkLease ends a session whose key the fleet rejects. An outage does not end sessions.
func (s *Server) checkLease(ctx context.Context, in *session) {
	err := logins.Rejected(ctx, in.person.user.live)
	if err == nil {
		return
	}

	reason := endedRejected
	if time.Until(in.person.user.login.expiry()) < 2*time.Second { // the voters' clocks may be ahead
		reason = endedExpired
	}
	s.shared.logf("ended a session of %s: %s", in.person.name, err)

	s.logins.mu.Lock()
	defer s.logins.mu.Unlock()
	s.logins.endLocked(in, reason)
}

// add starts a session. If the person has too many, their least recently used one ends.
func (l *loginTable) add(p *person) (string, *session, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.expireLocked()

	var own []*session
	for _, s := range l.sessions {
		if s.person.name == p.name {
			own = append(own, s)
		}
	}

	switch {
	case l.closed:
		return "", nil, fleet.Errorf(fleet.Unavailable, "the console is stopping")
	case len(own) >= maxPersonSessions:
		leastRecent := slices.MinFunc(own, func(a, b *session) int { return a.until.Compare(b.until) })
		l.endLocked(leastRecent, endedReplaced)
	case len(l.sessions) >= maxSessions:
		return "", nil, fleet.Errorf(fleet.Throttled, "the console has reached its limit of %d sessions", maxSessions).
			WithHint("try again later, or use the command line: fleet login --sso")
	}

	token, s := l.startLocked()
	s.person = p
	return token, s, nil
}

func (l *loginTable) startLocked() (string, *session) {
	token := l.prefix + rand.Text()
	s := &session{key: sha256.Sum256([]byte(token)), until: l.now().Add(l.timeout), sockets: map[string]*socket{}}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	l.sessions[s.key] = s
	return token, s
}

// endLocked ends a session. In a shared console it stores the reason, so that the page can
// show why the user was logged out.
func (l *loginTable) endLocked(s *session, reason ending) {
	stillOpen := l.sessions[s.key] == s
	if stillOpen && s.person != nil && !l.closed {
		excess := max(0, len(l.endings)+1-maxEndings)
		l.endings = append(l.endings[excess:], endedSession{s.key, reason})
	}
	delete(l.sessions, s.key)
	s.cancel()
}

// whyEnded returns an error that matches errLoggedOut, with the reason if it is known.
func (l *loginTable) whyEnded(key digest) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if i := slices.IndexFunc(l.endings, func(e endedSession) bool { return e.key == key }); i >= 0 {
		return l.endings[i].reason
	}
	return errLoggedOut
}

// userOf returns the user that a session acts as. A shared console has no user of its own.
func (s *Server) userOf(in *session) *user {
	if in.person != nil {
		return in.person.user
	}
	return s.user
}

// hasEnded reports whether a request failed because its session ended or the console is stopping.
func (s *Server) hasEnded(ctx context.Context, in *session, err error) bool {
	if in.person != nil && fleet.KindOf(err) == fleet.Unauthenticated {
		s.checkLease(ctx, in)
	}
	return errors.Join(ctx.Err(), in.ctx.Err()) != nil
}
