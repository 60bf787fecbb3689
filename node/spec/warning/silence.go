package warning

import (
	"slices"
	"strings"
	"time"
	"unicode"

	"fleet/node/fleet"
)

// Limits of a silence.
const (
	maxSilence = 367 * 24 * time.Hour
	maxReason  = 110 // bytes
	maxSubject = 200 // bytes
)

// CheckSilence validates a request to start or end a silence.
func CheckSilence(s fleet.Silence, now time.Time) error {
	switch k, known := Of(s.Code); {
	case !known || k.Code != s.Code:
		return fleet.Errorf(fleet.Invalid, "unknown warning code %.64q", s.Code).WithHint("list the current warnings with: fleet warning ls")
	case len(s.Subject) > maxSubject:
		return fleet.Errorf(fleet.Invalid, "the subject has %d bytes; the limit is %d", len(s.Subject), maxSubject)
	case len(s.Reason) > maxReason:
		return fleet.Errorf(fleet.Invalid, "the reason has %d bytes; the limit is %d", len(s.Reason), maxReason)
	case strings.ContainsFunc(s.Subject+s.Reason, unicode.IsControl):
		return fleet.Errorf(fleet.Invalid, "the subject and the reason must each be one line of text")
	case s.Until == 0: // the request ends a silence
		return nil
	case s.Code == fleet.WarnRootKeyPending:
		return fleet.Errorf(fleet.Invalid, "%s cannot be silenced, because it prompts the holder of the root key to veto", s.Code)
	case strings.TrimSpace(s.Reason) == "":
		return fleet.Errorf(fleet.Invalid, "a silence requires a reason")
	case s.Until <= fleet.InstantOf(now.UnixNano()) || s.Until > fleet.InstantOf(now.Add(maxSilence).UnixNano()):
		return fleet.Errorf(fleet.Invalid, "a silence must end in the future, and within a year")
	}
	return nil
}

// Silences are the silences that are in effect.
type Silences []fleet.Silence

// Hide reports whether one of them applies to a warning.
func (all Silences) Hide(w fleet.Warning) bool {
	// An earlier release, or a compromised leader, can have stored a silence for it.
	if w.Code == fleet.WarnRootKeyPending {
		return false
	}
	return slices.ContainsFunc(all, func(s fleet.Silence) bool { return s.Hides(w) })
}

// Split separates the silenced warnings from the others.
func (all Silences) Split(warnings []fleet.Warning) (active, silenced []fleet.Warning) {
	for _, w := range warnings {
		if all.Hide(w) {
			silenced = append(silenced, w)
		} else {
			active = append(active, w)
		}
	}
	return active, silenced
}
