// Package liveness defines how often hosts report to a voter. Clients use it to tell whether a
// host is overdue.
package liveness

import "time"

// HeartbeatInterval is the default time between two heartbeats of a host.
const HeartbeatInterval = 15 * time.Second

// RebootGrace is how long a host or voter can be away before that needs attention. Large servers
// take several minutes to boot.
const RebootGrace = 10 * time.Minute
