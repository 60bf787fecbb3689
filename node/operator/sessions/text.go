package sessions

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// EndingText is Ending, or "not-started" while no host has accepted the session. A request
// to a host that is off stays pending for minutes, even if it is cancelled.
func (v *View) EndingText() string {
	// The host's summary, which sets Recorded, can arrive before the status changes.
	if v.Ending == EndingOpen && v.Status == "Pending" && v.Recorded == Unknown {
		return "not-started"
	}
	return v.Ending
}

// Took formats the duration of a session, or its age while it is open.
func (v *View) Took(now time.Time) string {
	d := time.Duration(v.Seconds * float64(time.Second))
	if v.EndingText() == EndingOpen {
		d = now.Sub(time.Unix(0, v.Began.Nanos()))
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
func (v *View) Exit() string {
	switch {
	case v.Ending == EndingOpen:
		return ""
	case v.ExitCode == nil:
		return Unknown
	case v.Signal != "":
		return fmt.Sprintf("%d/%s", *v.ExitCode, v.Signal)
	}
	return strconv.Itoa(*v.ExitCode)
}

// FirstEvent returns the first event without its time, and the number of later ones.
func (v *View) FirstEvent() (event string, more int) {
	lines := v.Did
	if len(lines) > 1 && strings.HasSuffix(lines[0], " sftp") {
		lines = lines[1:] // the file operations are more informative
	}
	if len(lines) == 0 {
		return "", 0
	}
	_, event, _ = strings.Cut(lines[0], " ")
	return event, len(lines) - 1
}
