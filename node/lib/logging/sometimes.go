package logging

import (
	"sync"
	"time"
)

// sometimesInterval is the minimum time between logged lines.
const sometimesInterval = 10 * time.Second

// Sometimes limits a log line to once every ten seconds, so that remotely triggered events
// cannot fill the disk. The zero value is ready to use.
type Sometimes struct {
	mu         sync.Mutex // guards the rest
	last       time.Time
	suppressed int
}

// Log calls line, unless rate-limited, with the number of calls suppressed since the last one.
func (s *Sometimes) Log(now time.Time, line func(suppressed int)) {
	s.mu.Lock()
	if !s.last.IsZero() && now.Sub(s.last) < sometimesInterval {
		s.suppressed++
		s.mu.Unlock()
		return
	}
	suppressed := s.suppressed
	s.last = now
	s.suppressed = 0
	s.mu.Unlock()
	line(suppressed)
}
