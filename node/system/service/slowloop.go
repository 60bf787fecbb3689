package service

// This file finds restart loops that are too slow for a watch. systemd only counts restarts, and some
// services are meant to exit and restart all day. Its journal tells which restarts followed a failure.

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// unitFailedMessage is the ID under which systemd logs "Failed with result".
const unitFailedMessage = "d9b373ed55a64feb8242e02dbe79a49c"

// LoopBegan returns the first failure of a service that failed twice in the period after a time, and
// that systemd has also restarted in the latest such period. It returns the zero time for any other
// service. A manual restart ends a loop, unless another failure follows.
func (c Client) LoopBegan(ctx context.Context, name string, after time.Time, period time.Duration) (time.Time, error) {
	u, err := c.Show(ctx, "ActiveState,SubState,NRestarts,ActiveEnterTimestampMonotonic", name)
	if err != nil || u["NRestarts"] == "" { // systemd before 235 has no such message either
		return time.Time{}, err
	}
	if restartedRecently := u.awaitsRestart() || (u.restartedBySystemd() && u.Uptime() < period); !restartedRecently {
		return time.Time{}, nil
	}

	out, err := c(ctx, "journalctl", "--quiet", "--no-pager", "--output=short-unix",
		fmt.Sprintf("--since=@%d", after.Unix()), fmt.Sprintf("--until=@%d", after.Add(period).Unix()),
		"_PID=1", "MESSAGE_ID="+unitFailedMessage, "UNIT="+name)
	if err != nil || strings.Count(out, "\n") < 2 {
		return time.Time{}, err
	}

	first, _, _ := strings.Cut(out, ".") // each line starts with SECONDS.MICROSECONDS
	seconds, err := strconv.ParseInt(first, 10, 64)
	if err != nil {
		return time.Time{}, fmt.Errorf("read the journal of %s: %w", name, err)
	}
	return time.Unix(seconds, 0).UTC(), nil
}
