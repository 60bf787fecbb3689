package ssmsessions

import (
	"crypto/rand"
	"crypto/subtle"
	"log"
	"sync"
	"time"

	"fleet/node/gateway/datachannel"
	"fleet/node/lib/quota"
)

const (
	// The session limits bound memory use: each session can buffer 18 MiB.
	maxSessions       = 128
	maxSessionsPerKey = 64

	// sessionConnectTimeout is how long a token is valid, and a session lasts without a client.
	sessionConnectTimeout = 30 * time.Second
)

// sessionTable holds the sessions that pass through this gateway.
type sessionTable struct {
	places *quota.Slots[string] // by access key ID; includes sessions that are being opened

	mu   sync.Mutex // guards byID
	byID map[string]*liveSession
}

func newSessionTable() *sessionTable {
	return &sessionTable{places: quota.NewSlots[string](maxSessions, maxSessionsPerKey), byID: map[string]*liveSession{}}
}

func (t *sessionTable) add(s *liveSession) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.byID[s.id] = s
}

func (t *sessionTable) remove(s *liveSession) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.byID, s.id)
}

// find returns nil for an unknown ID.
func (t *sessionTable) find(id string) *liveSession {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.byID[id]
}

// A liveSession connects the plugin to a session of the fleet, whose ID it shares.
type liveSession struct {
	id, keyID string
	plan      *sessionPlan
	channel   *datachannel.Channel
	log       *log.Logger

	mu      sync.Mutex // guards the fields below
	token   string     // empty once it is used
	expires time.Time
	revoked bool
}

// newToken replaces the session's token. It returns none after revoke.
func (s *liveSession) newToken() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.revoked {
		s.token = rand.Text() + rand.Text()
		s.expires = time.Now().Add(sessionConnectTimeout)
	}
	return s.token
}

// redeem reports whether a token is valid, and uses it up if so.
func (s *liveSession) redeem(token string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.token == "" || subtle.ConstantTimeCompare([]byte(token), []byte(s.token)) != 1 || time.Now().After(s.expires) {
		return false
	}
	s.token = ""
	return true
}

// revoke prevents further connections.
func (s *liveSession) revoke() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.token = ""
	s.revoked = true
}
