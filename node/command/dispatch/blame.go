package dispatch

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"fleet/node/command/relay"
	"fleet/node/fleet"
)

const (
	// unfitTime is how long a failed relay is excluded from relaying.
	unfitTime = 5 * time.Minute

	blamedTime = time.Hour // how long a relay failure is reported
	maxBlamed  = 256

	// missedHosts is the only failure after which a relay gets a second chance. The relay may just
	// have been slow to open new connections, and any replacement would have the same problem.
	missedHosts = "failed to reach hosts that are reachable directly"
)

// Blame records a relay's recent failures. In each case, delivery fell back to another route.
type Blame struct {
	Relay      fleet.NodeID
	Command    fleet.CommandID // most recent affected command
	Reason     string          // reason for the most recent failure
	Times      int             // number of affected commands
	Reassigned int             // targets reassigned from the relay
	Invalid    int             // invalid reports from the relay
	Duplicates int             // duplicate reports from the relay
	At         time.Time       // time of the most recent failure

	unfitUntil time.Time
}

// recordRelayFailure records a relay failure.
func (d *Dispatcher) recordRelayFailure(f relay.Failure, command fleet.CommandID) {
	now := d.cfg.Now()
	d.blameMu.Lock()
	defer d.blameMu.Unlock()

	b := d.blamed[f.Child]
	if b == nil {
		if len(d.blamed) >= maxBlamed {
			oldest := slices.MinFunc(slices.Collect(maps.Values(d.blamed)), func(a, b *Blame) int { return a.At.Compare(b.At) })
			delete(d.blamed, oldest.Relay)
		}
		b = &Blame{Relay: f.Child}
		d.blamed[f.Child] = b
	}

	firstMiss := b.Command == command || now.Sub(b.At) >= unfitTime
	secondChance := f.Reason == missedHosts && firstMiss
	if !secondChance {
		b.unfitUntil = now.Add(unfitTime)
	}

	if b.Command != command {
		d.cfg.Logger.Warn("relay failed, using another route", "relay", f.Child, "command", command, "reason", f.Reason,
			"taken", f.Reassigned, "false", f.Invalid, "again", f.Duplicates)
		b.Times++
	}

	b.Command = command
	b.Reason = f.Reason
	b.At = now
	b.Reassigned += f.Reassigned
	b.Invalid += f.Invalid
	b.Duplicates += f.Duplicates
}

// persistentFailures is the number of affected commands at which a relay's failure is no
// longer considered transient. A failed relay is not used for unfitTime, so the failures are
// spread over time.
const persistentFailures = 3

// NeedsAttention reports whether an operator should investigate the relay.
func (b *Blame) NeedsAttention() bool { return b.Invalid > 0 || b.Times >= persistentFailures }

// hasFailedAsRelay reports whether a host recently failed as a relay.
func (d *Dispatcher) hasFailedAsRelay(node fleet.NodeID) bool {
	d.blameMu.Lock()
	defer d.blameMu.Unlock()
	b := d.blamed[node]
	return b != nil && d.cfg.Now().Before(b.unfitUntil)
}

// Blamed returns the relays that failed within the last hour.
func (d *Dispatcher) Blamed() []Blame {
	now := d.cfg.Now()
	d.blameMu.Lock()
	defer d.blameMu.Unlock()

	var all []Blame
	for id, b := range d.blamed {
		if now.Sub(b.At) > blamedTime {
			delete(d.blamed, id)
			continue
		}
		all = append(all, *b)
	}

	slices.SortFunc(all, func(a, b Blame) int { return cmp.Compare(a.Relay, b.Relay) })
	return all
}
