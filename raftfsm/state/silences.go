package state

import (
	"fmt"
	"strconv"
	"strings"

	"fleet/node/fleet"
)

// silencePrefix starts the conditions "silence/CODE/SUBJECT". The value is the end in Unix
// seconds, a space and the reason.
const silencePrefix = "silence/"

// SilenceCondition returns the condition that stores or ends a silence.
func SilenceCondition(s fleet.Silence) (key, value string) {
	if s.Until != 0 {
		value = fmt.Sprintf("%d %s", int64(s.Until), s.Reason)
	}
	return silencePrefix + s.Code + "/" + s.Subject, value
}

// Silences returns the silences that are in effect at a time in Unix nanoseconds, and those that have ended.
func (v View) Silences(now int64) (active, ended []fleet.Silence) {
	for _, c := range v.Conditions(silencePrefix) {
		code, subject, _ := strings.Cut(strings.TrimPrefix(c.Key, silencePrefix), "/")
		end, reason, _ := strings.Cut(c.Value, " ")
		seconds, _ := strconv.ParseInt(end, 10, 64) // an invalid one has ended

		s := fleet.Silence{Code: code, Subject: subject, Until: fleet.Instant(seconds), Reason: reason}
		if now < s.Until.Nanos() {
			active = append(active, s)
		} else {
			ended = append(ended, s)
		}
	}
	return active, ended
}
