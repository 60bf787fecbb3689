package paramexpiry

// A leader commits nothing while its clock disagrees with the other voters'. A lone voter has no such
// check, and a deletion cannot be undone. So it distrusts its clock in two cases:
//
//   - The wall clock has jumped ahead of the monotonic clock. For jumpDoubt, the voter continues to count
//     from the time before the jump. After that it accepts the new time, which may be a correction.
//   - The voter has just started, so it cannot tell a jump from the time that it was off. For startDoubt,
//     which lets NTP correct the clock, it deletes no parameter that was stored before the start.

import (
	"time"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
)

const (
	jumpDoubt  = 24 * time.Hour
	startDoubt = time.Hour
)

// A loneClock follows the wall clock during one term as the leader.
type loneClock struct {
	started time.Time     // by the wall clock
	uptime  time.Duration // by the monotonic clock, at the last reading

	trusted time.Time     // the time of the last reading, without a jump that is in doubt
	ahead   time.Duration // the size of that jump, or 0
	jumped  time.Duration // the uptime at that jump
}

func newLoneClock(wall time.Time) *loneClock {
	wall = wall.Round(0) // strip the monotonic reading, so that wall times are compared
	return &loneClock{started: wall, trusted: wall}
}

// advance takes a reading of both clocks, and reports whether it reveals a new jump.
func (c *loneClock) advance(wall time.Time, uptime time.Duration) (isNewJump bool) {
	wall = wall.Round(0)
	expected := c.trusted.Add(uptime - c.uptime)
	ahead := wall.Sub(expected)
	c.uptime = uptime

	isNewJump = ahead > c.ahead+entry.Skew
	if isNewJump {
		c.jumped = uptime
	}

	if inDoubt := ahead > entry.Skew && uptime-c.jumped < jumpDoubt; inDoubt {
		c.trusted = expected
		c.ahead = ahead
	} else {
		c.trusted = wall
		c.ahead = 0
	}
	return isNewJump
}

// spares reports whether it is too soon after the start to delete a parameter.
func (c *loneClock) spares(d *fleet.Definition) bool {
	return c.uptime < startDoubt && d.Newest().Stamp < c.started.UnixNano()
}
