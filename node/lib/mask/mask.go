// Package mask replaces known secrets in text and in streams.
//
// It finds a secret only in its literal form. That prevents accidents, but a program can still reveal
// a secret by encoding it.
package mask

import (
	"bytes"
	"slices"
	"strings"
	"sync"

	"fleet/node/lib/lazyregexp"
)

// Replacement stands for a secret in masked text.
const Replacement = "***"

const (
	minSecret = 6 // bytes; shorter values, such as ports, occur in ordinary text, which would also reveal them
	minLine   = 8 // shortest line of a multi-line secret that is masked by itself
)

// A Set holds the secrets to mask. It can grow while its writers are in use. The zero value is an
// empty set. It is safe for concurrent use.
type Set struct {
	adding      sync.Mutex // held throughout Add; guards subscribers
	subscribers []*subscriber

	mu      sync.Mutex // guards the rest
	secrets [][]byte
	known   map[string]bool
	matcher *matcher // nil until it is needed
}

type subscriber struct{ notify func(added [][]byte) }

// Add adds secrets, without their surrounding white space. It ignores those under six bytes. When it
// returns, all writers and subscribers have them.
func (s *Set) Add(secrets ...[]byte) {
	s.adding.Lock()
	defer s.adding.Unlock()

	if added := s.insert(secrets); len(added) > 0 {
		for _, sub := range s.subscribers {
			sub.notify(added)
		}
	}
}

// insert stores the secrets that are new, and returns them.
func (s *Set) insert(secrets [][]byte) (added [][]byte) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.known == nil {
		s.known = map[string]bool{}
	}
	for _, secret := range secrets {
		secret = bytes.TrimSpace(secret)
		if len(secret) >= minSecret && !s.known[string(secret)] {
			s.known[string(secret)] = true
			added = append(added, bytes.Clone(secret))
			s.matcher = nil
		}
	}
	s.secrets = append(s.secrets, added...)
	return added
}

// Subscribe returns the secrets so far, and makes Add call notify with later ones, until stop is called.
func (s *Set) Subscribe(notify func(added [][]byte)) (secrets [][]byte, stop func()) {
	s.adding.Lock()
	defer s.adding.Unlock()

	sub := &subscriber{notify}
	s.subscribers = append(s.subscribers, sub)
	stop = func() {
		s.adding.Lock()
		defer s.adding.Unlock()
		s.subscribers = slices.DeleteFunc(s.subscribers, func(other *subscriber) bool { return other == sub })
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clip(s.secrets), stop
}

// Text returns text with the secrets replaced.
func (s *Set) Text(text string) string {
	if len(text) < minSecret {
		return text
	}

	var masked strings.Builder
	w := s.NewWriter(&masked)
	_, _ = w.Write([]byte(text)) // a Builder never fails
	_ = w.Flush()
	return masked.String()
}

// currentMatcher returns nil if the set is empty.
func (s *Set) currentMatcher() *matcher {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.matcher == nil && len(s.secrets) > 0 {
		s.matcher = newMatcher(patternsOf(s.secrets))
	}
	return s.matcher
}

// structure matches a line that has no value, and that is therefore common in files without secrets.
var structure = lazyregexp.New(`^(?:` + strings.Join([]string{
	`-+ ?(?:BEGIN|END) [A-Z0-9 ]+-+`, // a PEM label
	`\[[\w ."-]+\]`,                  // a section, such as [default]
	`"?[\w.-]+"?(?::|:? [{\[|])`,     // a key whose value follows on the next lines
	`</?[\w:.-]+>|<\?xml .*\?>`,      // an XML tag
	`#!/[\w/]+(?: \w+)?`,             // an interpreter
	`[#=*/ -]+`,                      // a separator
}, "|") + `)$`)

// patternsOf returns the texts to replace. The lines of a multi-line secret are among them, because
// a script may indent a key or print part of it.
func patternsOf(secrets [][]byte) [][]byte {
	patterns := slices.Clone(secrets)
	for _, secret := range secrets {
		if !bytes.ContainsRune(secret, '\n') {
			continue
		}
		for line := range bytes.Lines(secret) {
			if line = bytes.TrimSpace(line); len(line) >= minLine && !structure.MatchString(string(line)) {
				patterns = append(patterns, line)
			}
		}
	}
	return patterns
}
