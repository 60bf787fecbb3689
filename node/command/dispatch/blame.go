package dispatch

// The leader sends a large command through relays, which are hosts that forward it to others. This
// file remembers which relays have failed, so that the leader avoids them for a while, and so that
// operators are warned about those that keep failing.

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
	maxBlamed  = 256       // how many failed relays are remembered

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

	unfitUntil time.Time // the host is not used as a relay before this time
}

// recordRelayFailure adds a failure to the relay's record, and usually excludes the relay for unfitTime.
func (d *Dispatcher) recordRelayFailure(f relay.Failure, command fleet.CommandID) {
	now := d.cfg.Now()
	d.blameMu.Lock()
	defer d.blameMu.Unlock()

	b := d.blamed[f.Child]
	if b == nil {
		if len(d.blamed) >= maxBlamed {
			d.forgetOldestBlameLocked()
		}
		b = &Blame{Relay: f.Child}
		d.blamed[f.Child] = b
	}

	// A relay loses its second chance if it has just failed for another command too.
	failedOtherCommand := b.Command != command && now.Sub(b.At) < unfitTime
	secondChance := f.Reason == missedHosts && !failedOtherCommand
	if !secondChance {
		b.unfitUntil = now.Add(unfitTime)
	}

	// A relay can fail several times during one command. Log and count that once.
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

// forgetOldestBlameLocked drops the relay whose last failure is the oldest. d.blameMu must be held.
func (d *Dispatcher) forgetOldestBlameLocked() {
	all := slices.Collect(maps.Values(d.blamed))
	oldest := slices.MinFunc(all, func(a, b *Blame) int { return a.At.Compare(b.At) })
	delete(d.blamed, oldest.Relay)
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

// Blamed returns the relays that failed within the last hour, and forgets the others.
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
