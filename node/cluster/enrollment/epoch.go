package enrollment

// Hosts follow the trust.json with the highest epoch, so a recovery must outrank all earlier ones.
// It may know of none of them: the backup and the copy of the root key can be older, and the
// hosts can be off. Only the clock orders such recoveries, so the epoch is the Unix time.
//
// The premise is that the clock is not wrong by more than the time between two recoveries. A
// recovery therefore checks it first, and also exceeds every epoch that it does know.

import (
	"math"
	"time"

	"fleet/node/fleet"
)

const (
	// maxIdleYears is how long after the last change a recovery still believes the clock.
	maxIdleYears = 5

	setClockHint   = "set the clock (timedatectl set-time, or chronyc makestep), then run the command again"
	checkClockHint = setClockHint + "; if the clock is correct, use --force"
)

// nextEpoch returns the epoch of a recovery. known is the highest epoch that it has found.
func nextEpoch(known uint32, now time.Time) (uint32, error) {
	if known == math.MaxUint32 {
		return 0, fleet.Errorf(fleet.Conflict, "the fleet is in epoch %d, and there is no higher one", known).
			WithHint("move the hosts to a new fleet")
	}

	epoch := max(int64(known)+1, now.Unix())
	if epoch > math.MaxUint32 {
		return 0, fleet.Errorf(fleet.Conflict, "this host's clock shows %s, which is too late for an epoch", utcText(now)).
			WithHint(setClockHint)
	}
	return uint32(epoch), nil
}

// checkClock rejects a clock that is implausible, given the stamp of the last committed entry.
// If it is behind, the recovery could lose to an earlier one, and its certificates would expire
// early. If it is ahead, later recoveries could lose to this one.
func checkClock(stamp int64, now time.Time) error {
	lastChange := time.Unix(0, stamp)
	if now.Before(lastChange.Add(-maxSkew)) {
		return fleet.Errorf(fleet.Conflict, "this host's clock shows %s, but the last change was committed at %s",
			utcText(now), utcText(lastChange)).
			WithHint(checkClockHint + ", which leaves fleet time ahead until fleet quorum recover --reset-time")
	}
	if now.After(lastChange.AddDate(maxIdleYears, 0, 0)) {
		return fleet.Errorf(fleet.Conflict, "this host's clock shows %s, more than %d years after the last change at %s",
			utcText(now), maxIdleYears, utcText(lastChange)).WithHint(checkClockHint)
	}
	return nil
}

// checkClock also compares the clock with the backup's date, which can be long after its last change.
func (o *RestoreOptions) checkClock() error {
	now := o.Now()
	if err := checkClock(o.Backup.State().LastStamp(), now); err != nil {
		return err
	}

	made := time.Unix(o.Backup.Signature.Made, 0)
	if now.Before(made.Add(-maxSkew)) {
		return fleet.Errorf(fleet.Conflict, "this host's clock shows %s, but the backup was made at %s",
			utcText(now), utcText(made)).WithHint(checkClockHint)
	}
	return nil
}

func utcText(t time.Time) string { return t.UTC().Format(time.RFC3339) }
