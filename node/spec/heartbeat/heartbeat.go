// Package heartbeat defines how often hosts report to a voter. Clients use it to tell whether a
// host is overdue.
package heartbeat

import "time"

// DefaultInterval is the time between two heartbeats of a host.
const DefaultInterval = 15 * time.Second
