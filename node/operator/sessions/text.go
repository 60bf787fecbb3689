package sessions

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// EndingText is Ending, or "not-started" while no host has accepted the session. A request
// to a host that is off stays pending for minutes, even if it is cancelled.
func (s *View) EndingText() string {
	// The host's summary, which sets Recorded, can arrive before the status changes.
	if s.Ending == EndingOpen && s.Status == "Pending" && s.Recorded == Unknown {
		return "not-started"
	}
	return s.Ending
}

// Took formats the duration of a session, or its age while it is open.
func (s *View) Took(now time.Time) string {
	d := time.Duration(s.Seconds * float64(time.Second))
	if s.EndingText() == EndingOpen {
		d = now.Sub(time.Unix(0, s.Began.Nanos()))
	}
	switch {
	case d <= 0:
		return Unknown
	case d < time.Second:
		return max(d.Round(time.Millisecond), time.Millisecond).String()
	}
	return d.Round(time.Second).String()
}

// Exit formats the exit code and signal. It is empty while the session is open.
func (s *View) Exit() string {
	switch {
	case s.Ending == EndingOpen:
		return ""
	case s.ExitCode == nil:
		return Unknown
	case s.Signal != "":
		return fmt.Sprintf("%d/%s", *s.ExitCode, s.Signal)
	}
	return strconv.Itoa(*s.ExitCode)
}

// FirstEvent returns the first event without its time, and the number of later ones.
func (s *View) FirstEvent() (event string, more int) {
	lines := s.Did
	if len(lines) > 1 && strings.HasSuffix(lines[0], " sftp") {
		lines = lines[1:] // the file operations are more informative
	}
	if len(lines) == 0 {
		return "", 0
	}
	_, event, _ = strings.Cut(lines[0], " ")
	return event, len(lines) - 1
}
