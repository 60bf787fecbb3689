package identity

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"fleet/node/fleet"
)

// A TrustFloor names the oldest trust.json that a newcomer may accept.
//
// Every trust.json stays validly signed forever, including the first, whose only voter signs
// alone. Someone who has seen a newer one rejects it. A newcomer has seen none, so the join token
// or credential that introduces them to the fleet carries a floor.
//
// The zero value accepts every trust.json.
type TrustFloor struct {
	Epoch   uint32
	Version uint32
	RootPin string // Succession.Pin of the root key that signed it
}

// FirstTrustFloor is the floor of a new fleet.
var FirstTrustFloor = TrustFloor{Epoch: 1, Version: 1}

// Floor returns the floor that t just reaches. It is zero for a nil t.
func (t *Trust) Floor() TrustFloor {
	if t == nil {
		return TrustFloor{}
	}
	return TrustFloor{Epoch: t.Epoch, Version: t.Version, RootPin: t.Succession.Pin()}
}

// Floor returns the floor of the newest trust.json that the file knows of.
func (f *RootKeyFile) Floor() TrustFloor {
	return TrustFloor{Epoch: max(f.Epoch, FirstTrustFloor.Epoch), Version: max(f.TrustShown, FirstTrustFloor.Version), RootPin: f.Succession.Pin()}
}

// IsZero reports whether there is no floor.
func (f TrustFloor) IsZero() bool { return f == TrustFloor{} }

// Above reports whether f is for a newer trust.json than other.
func (f TrustFloor) Above(other TrustFloor) bool {
	if f.Epoch != other.Epoch {
		return f.Epoch > other.Epoch
	}
	return f.Version > other.Version
}

// Check returns an error of kind Unauthenticated unless t is the trust.json that f names, or a
// legitimate successor.
func (f TrustFloor) Check(t *Trust) error {
	if f.Above(t.Floor()) {
		return fleet.Errorf(fleet.Unauthenticated, "trust.json %s is older than the trust floor %s", t.Floor(), f)
	}

	// A high version proves nothing by itself, because a forged root key can sign any version.
	// The history of root keys must pass through the floor's key.
	firstChange := 0
	if f.RootPin != "" {
		pinned := t.Succession.indexOf(f.RootPin)
		if pinned < 0 {
			return fleet.Errorf(fleet.Unauthenticated, "trust.json is not signed by the root key of the trust floor %s, or by a successor", f)
		}
		firstChange = pinned + 1
	}

	// Voters can replace the root key. Those of an older trust.json must no longer be able to.
	for i := firstChange; i < t.Succession.Changes(); i++ {
		base := t.Succession.bases[i]
		if t.Succession.history.Changes[i].byVoters() && f.Above(base.Floor()) {
			return fleet.Errorf(fleet.Unauthenticated,
				"the root key was replaced by the voters of trust.json %s, which is older than the trust floor %s", base.Floor(), f)
		}
	}
	return nil
}

// indexOf returns the position of the change to the root key with a pin, or -1.
func (s *Succession) indexOf(pin string) int {
	if s == nil {
		return -1
	}
	return slices.IndexFunc(s.history.Changes, func(c rootChange) bool { return string(fleet.IDOf(c.Key)) == pin })
}

// Weakness returns why t deserves a warning if no floor vouches for it, or "". A former voter
// could present such a file without anyone's help.
func (t *Trust) Weakness() string {
	if t.Succession != nil && slices.ContainsFunc(t.Succession.history.Changes, rootChange.byVoters) {
		return fmt.Sprintf("trust.json version %d depends on a root key that only voters approved", t.Version)
	}
	if t.K == 1 {
		return fmt.Sprintf("trust.json version %d has a single voter", t.Version)
	}
	return ""
}

// String returns EPOCH.VERSION, followed by .ROOTPIN if the root key has changed. It is empty if
// there is no floor.
func (f TrustFloor) String() string {
	switch {
	case f.IsZero():
		return ""
	case f.RootPin == "":
		return fmt.Sprintf("%d.%d", f.Epoch, f.Version)
	}
	return fmt.Sprintf("%d.%d.%s", f.Epoch, f.Version, f.RootPin)
}

// ParseTrustFloor reads the output of String, ignoring case and surrounding spaces.
func ParseTrustFloor(text string) (TrustFloor, error) {
	invalid := fleet.Errorf(fleet.Invalid, "invalid trust floor %.80q: expected a value such as 1.3", text).
		WithHint("an operator can show it with: fleet context show")

	parts := strings.Split(strings.ToLower(strings.TrimSpace(text)), ".")
	if len(parts) != 2 && len(parts) != 3 {
		return TrustFloor{}, invalid
	}

	epoch, epochErr := strconv.ParseUint(parts[0], 10, 32)
	version, versionErr := strconv.ParseUint(parts[1], 10, 32)
	if epochErr != nil || versionErr != nil || version == 0 {
		return TrustFloor{}, invalid
	}
	floor := TrustFloor{Epoch: uint32(epoch), Version: uint32(version)}

	if len(parts) == 3 {
		pin, err := fleet.ParseID(parts[2])
		if err != nil {
			return TrustFloor{}, invalid
		}
		floor.RootPin = string(pin)
	}
	return floor, nil
}
