package console

// When a person logs out or stays idle, their session ends. Its login would still be listed as active
// until it expires, so the console ends that too, along with any that a renewal has replaced.
//
// But ending a login also stops the runs, commands and approved access that depend on it, and those
// must outlast a logout. So the console keeps the login's key until the person has none left. No
// browser can use that key in the meantime.

import (
	"context"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/operator/logins"
)

// The pause between attempts to end a login doubles from the first of these to the second.
const (
	firstEndPause   = time.Second // enough for the session's terminals to close
	longestEndPause = 5 * time.Minute
)

// abandonLocked starts to end the login of a session that its person no longer uses.
func (l *loginTable) abandonLocked(s *session) {
	if l.endLogin == nil || l.closed {
		return
	}

	ctx, cancel := context.WithDeadline(l.open, s.person.until)
	l.ending.Go(func() {
		defer cancel()
		l.endLogin(ctx, s.person)
	})
}

// endLogin ends a person's login once nothing depends on it. If ctx ends first, the login is left to expire.
func (s *sharedState) endLogin(ctx context.Context, p *person) {
	api := p.user.live
	backoff := sleep.Backoff{First: firstEndPause, Max: longestEndPause}
	for {
		ended, err := logins.EndIfUnused(ctx, api, p.user.login.allKeys())
		api.Close() // holds no connection during the pause

		alreadyRevoked := fleet.KindOf(err) == fleet.Unauthenticated
		if ended || alreadyRevoked || ctx.Err() != nil {
			return
		}
		if err != nil {
			s.logf("cannot end the login of %s yet: %s", p.name, err)
		}

		if !backoff.Wait(ctx) {
			return
		}
	}
}
