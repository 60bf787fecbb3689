package console

// This file tracks the browsers that are logged in. Each has a session, whose token it sends with
// every request. A session ends after a time without keyboard or mouse input.
//
// A personal console serves one operator. It prints a link with a one-time token, which the page
// exchanges for a session token. The whole console exits when it is idle.
//
// A shared console serves many people, and keeps running. Each of its sessions has a login: a
// temporary credential for the fleet, obtained through an identity provider (persons.go). Such a
// session also ends when its login expires.

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"net/http"
	"strings"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/inbound"
)

// LinkLifetime is how long a login link is valid.
const LinkLifetime = 5 * time.Minute

// checkEvery is how often deadlines are compared with the wall clock. Timers alone would
// not do: they stop while a laptop is suspended.
const checkEvery = time.Second

var errLoggedOut = errors.New("the console session has ended")

// Tokens are looked up by digest, so that timing reveals nothing about them.
type digest = [sha256.Size]byte

// A session is one logged-in browser.
type session struct {
	key    digest
	ctx    context.Context // ends with the session, and ends its requests and terminals
	cancel context.CancelFunc
	until  time.Time // idle deadline; guarded by loginTable.mu

	mu      sync.Mutex         // guards sockets
	sockets map[string]*socket // by the ID of their stream

	person *person // only in a shared console
}

// A link is a login link that has not been used yet.
type link struct {
	until time.Time
	used  chan struct{} // closed when the link is used or expires
}

// A loginTable holds the unused login links and the sessions.
type loginTable struct {
	prefix  string // starts each session token, and differs between consoles
	timeout time.Duration
	now     func() time.Time
	idle    chan struct{} // closed when all sessions have been idle for timeout; nil in a shared console

	// After a logout or an idle timeout, the session's login is still valid in the fleet.
	// abandonLocked ends it in the background, with these fields.
	endLogin func(context.Context, *person) // nil in a personal console
	ending   sync.WaitGroup                 // the calls of endLogin
	open     context.Context                // ends when the table is closed
	cancel   context.CancelFunc

	mu       sync.Mutex // guards what follows
	links    map[digest]link
	sessions map[digest]*session
	endings  []endedSession // why recent sessions ended, oldest first
	until    time.Time      // idle deadline of the whole console
	timer    *time.Timer
	closed   bool
}

// newLogins returns the table of a personal console.
func newLogins(timeout time.Duration) *loginTable { return startLogins(timeout, make(chan struct{})) }

// startLogins returns a table that checks its deadlines until it is closed. idle is nil for a shared console.
func startLogins(timeout time.Duration, idle chan struct{}) *loginTable {
	l := &loginTable{
		prefix:   rand.Text()[:8] + ".",
		timeout:  timeout,
		now:      func() time.Time { return time.Now().Round(0) }, // the wall clock; see checkEvery
		idle:     idle,
		links:    map[digest]link{},
		sessions: map[digest]*session{},
	}
	l.open, l.cancel = context.WithCancel(context.Background())

	l.mu.Lock() // onTimer must not run before l.timer is set
	defer l.mu.Unlock()
	l.until = l.now().Add(timeout)
	l.timer = time.AfterFunc(checkEvery, l.onTimer)
	return l
}

func (l *loginTable) onTimer() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.expireLocked()
	if !l.closed {
		l.timer.Reset(checkEvery)
	}
}

// expireLocked removes the links and sessions whose deadlines have passed, or all of them if the
// table is closed. It first closes the table of a personal console that is idle.
func (l *loginTable) expireLocked() {
	now := l.now()
	hasPassed := func(deadline time.Time) bool { return !now.Before(deadline) }

	isPersonal := l.idle != nil
	if isPersonal && !l.closed && hasPassed(l.until) {
		l.closed = true
		close(l.idle)
	}

	for key, issued := range l.links {
		if l.closed || hasPassed(issued.until) {
			delete(l.links, key)
			close(issued.used)
		}
	}

	for _, s := range l.sessions {
		switch {
		case s.person != nil && hasPassed(s.person.until):
			l.endLocked(s, endedExpired) // the login has ended by itself
		case l.closed || hasPassed(s.until):
			l.endLocked(s, endedIdle)
			l.abandonLocked(s)
		}
	}
}

// issue returns a new login token.
func (l *loginTable) issue() (token string, used <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()

	token = rand.Text()
	issued := link{until: l.now().Add(LinkLifetime), used: make(chan struct{})}
	l.links[sha256.Sum256([]byte(token))] = issued

	// Expire before extending the deadline, so that a new link cannot revive an idle console.
	l.expireLocked()
	l.until = l.now().Add(l.timeout)
	return token, issued.used
}

// redeem exchanges a login token for a session token, once.
func (l *loginTable) redeem(linkToken string) (string, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.expireLocked()

	key := sha256.Sum256([]byte(linkToken))
	issued, ok := l.links[key]
	if !ok {
		return "", false
	}
	delete(l.links, key)
	close(issued.used)

	token, s := l.startLocked()
	l.until = s.until
	return token, true
}

// find returns the session of a token, or nil. It does not extend the idle deadline, because a page
// polls even while its user is away.
func (l *loginTable) find(token string) *session {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.expireLocked()
	return l.sessions[sha256.Sum256([]byte(token))]
}

// touch records that someone used the keyboard or mouse.
func (l *loginTable) touch(s *session) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.until = l.now().Add(l.timeout)
	s.until = l.until
}

// timeUntilExpiry returns the time until a session expires.
func (l *loginTable) timeUntilExpiry(s *session) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return s.until.Sub(l.now())
}

func (l *loginTable) end(s *session) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.sessions[s.key] != s {
		return // it has already ended
	}
	delete(l.sessions, s.key)
	s.cancel()
	l.abandonLocked(s)
}

func (l *loginTable) close() {
	l.mu.Lock()
	l.closed = true
	l.timer.Stop()
	l.expireLocked()
	l.mu.Unlock()

	l.cancel()
	l.ending.Wait()
}

func (s *Server) login(w http.ResponseWriter, r *http.Request) {
	token, ok := s.logins.redeem(tokenOf(r))
	if !ok {
		writeError(w, http.StatusUnauthorized, errLoggedOut)
		return
	}
	writeJSON(w, http.StatusOK, sessionToken{token})
}

// withSession admits only requests with a session token, and ends them with the session.
func (s *Server) withSession(next func(http.ResponseWriter, *http.Request, *session)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		token := tokenOf(r)
		in := s.logins.find(token)
		if in == nil {
			writeError(w, http.StatusUnauthorized, s.logins.whyEnded(sha256.Sum256([]byte(token))))
			return
		}
		if in.person != nil && !inbound.Admit(w, r, string(in.person.name)) {
			err := fleet.Errorf(fleet.Throttled, "you or the console have too many connections").
				WithHint("close some tabs or terminals")
			writeError(w, http.StatusTooManyRequests, err)
			return
		}

		ctx, cancel := context.WithCancel(r.Context())
		defer cancel()
		stop := context.AfterFunc(in.ctx, cancel)
		defer stop()
		next(w, r.WithContext(ctx), in)
	}
}

// rejectForeignTokens rejects the tokens of other consoles in such a way that the page tries again. Behind a
// load balancer, it thereby reaches the console that has its session.
func (l *loginTable) rejectForeignTokens(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// A session token has the form "CONSOLE.SECRET", and l.prefix is this console's "CONSOLE.".
		token := tokenOf(r)
		ofOtherConsole := strings.Contains(token, ".") && !strings.HasPrefix(token, l.prefix)
		isWebSocket := r.Header.Get("Upgrade") != ""
		switch {
		case !ofOtherConsole:
			next.ServeHTTP(w, r)
		case !isWebSocket:
			_, _ = readBody(w, r, maxRequest) // closing with unread input would reset the connection
			writeError(w, http.StatusConflict, fleet.Errorf(fleet.Unavailable, "another console has this session"))
		default:
			// A browser hides the status of a failed handshake from the page, so use a close code.
			if conn, err := acceptSocket(w, r); err == nil {
				_ = conn.Close(closeElsewhere, "") // the page also tries again if this fails
			}
		}
	})
}

// tokenOf returns a request's token. Browsers cannot set Authorization on a WebSocket,
// so there it is offered as a second subprotocol.
func tokenOf(r *http.Request) string {
	if token, ok := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer "); ok {
		return token
	}
	_, token, _ := strings.Cut(r.Header.Get("Sec-WebSocket-Protocol"), ",")
	return strings.TrimSpace(token)
}
