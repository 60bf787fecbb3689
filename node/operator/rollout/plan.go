package rollout

// A rollout limits the damage of a bad change by applying it in phases. A few hosts, the canaries,
// go first, and a single failure among them stops the rollout. The other hosts follow at the rate
// that the operator chose. The voters, which hold the fleet's state, go last and one at a time, so
// that a majority of them stays available.

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"fleet/node/fleet"
	"fleet/node/operator/targets"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/policy"
)

// Host is the state of a host that is relevant to planning.
type Host struct {
	ID      fleet.NodeID
	Name    string
	Version string
	Digest  fleet.Digest // digest of its binary; zero if unknown
	Voter   bool
	Leader  bool
	Online  bool

	platform string // see fleet.NodeView.Platform
	replaced bool   // its next restart would start another binary
}

// Phase is a stage of a plan. It must finish before the next one starts.
type Phase struct {
	Name      string
	Hosts     []Host // in the order in which they are upgraded
	AtOnce    int    // maximum concurrency
	MaxErrors int    // the phase stops after more failures than this
}

// Names of the phases.
const (
	Canaries = "canaries"
	Rest     = "hosts"
	Voters   = "voters"
)

// Plan is the order in which hosts take part in a rollout.
type Plan struct {
	Phases []Phase // empty phases are omitted
	Done   []Host  // hosts that already run the binary
	Away   []Host  // offline hosts, which are skipped

	skipped []Host // hosts that cannot install the binary; see Options.SkipUnsupported
	round   int    // the most hosts in one step of Run; 0 is no limit
}

// Portion is a number or percentage of hosts.
type Portion struct {
	N       int
	Percent bool
}

// ParsePortion parses "5" or "10%". least is the minimum, 0 or 1.
func ParsePortion(s string, least int) (Portion, error) {
	text, percent := strings.CutSuffix(s, "%")
	most := 1 << 20
	if percent {
		most = 100
	}

	n, err := strconv.Atoi(text)
	canonical := err == nil && text == strconv.Itoa(n) // not +5 or 05
	if !canonical || n < least || n > most {
		return Portion{}, fleet.Errorf(fleet.Invalid, "invalid value %.20q: expected a number of hosts (at least %d) or a percentage such as 10%%", s, least)
	}
	return Portion{n, percent}, nil
}

// String returns the form that ParsePortion accepts.
func (p Portion) String() string {
	if p.Percent {
		return fmt.Sprintf("%d%%", p.N)
	}
	return strconv.Itoa(p.N)
}

// The lowest values of a rollout's limits.
const (
	minAtOnce = 1
	minErrors = 0
)

// of returns the portion of all hosts, rounded down as in SSM, with a minimum of least.
func (p Portion) of(all, least int) int {
	n := p.N
	if p.Percent {
		n = all * p.N / 100
	}
	return max(least, min(n, all))
}

// Limits returns the rate control after the canaries as numbers. As in the printed plan, a
// percentage of concurrency does not count the voters, which go one at a time.
func (p Plan) Limits(o Options) (concurrency, maxErrors string) {
	hosts := map[string]int{}
	for _, phase := range p.Phases {
		hosts[phase.Name] = len(phase.Hosts)
	}
	all := hosts[Rest] + hosts[Voters]
	atOnce := o.AtOnce.of(all, minAtOnce)
	if o.AtOnce.Percent {
		atOnce = o.AtOnce.of(hosts[Rest], minAtOnce)
	}
	return strconv.Itoa(atOnce), strconv.Itoa(o.MaxErrors.of(all, minErrors))
}

// Options choose the canaries and the rate of a rollout.
type Options struct {
	Canary     int      // how many online hosts go first
	CanarySets []string // node sets that go first instead

	// AtOnce and MaxErrors limit the hosts that are neither canaries nor voters.
	AtOnce, MaxErrors Portion

	// Plain is for ordinary commands: canaries are picked in order of name, voters are
	// like other hosts, and offline hosts take part. Otherwise canaries are picked in
	// order of ID, voters go last, and offline hosts are left out.
	Plain bool
	// VoterCanary makes the first voter the canary of a rollout whose online hosts are all voters.
	VoterCanary bool

	// For lists the permissions that the rollout needs on each host. The caller's roles must grant
	// them on named canaries.
	For []policy.Request

	// Selector limits an upgrade to some hosts. nil selects all.
	Selector *targets.Selector
	// SkipUnsupported leaves out of an upgrade the hosts that cannot install the binary, according
	// to their inventory. Otherwise they are tried, and the plan has a note about them.
	SkipUnsupported bool

	named     []fleet.NodeID          // CanarySets, resolved
	installed map[fleet.Digest]bool   // hosts that run one of these binaries are done
	obstacles map[fleet.NodeID]string // why a host cannot install the binary
}

// makePlan divides hosts into phases: canaries, other hosts, then voters one at a time with
// the leader last. Canaries are chosen deterministically, so that a retry after a failure
// resumes where it stopped.
func makePlan(hosts []Host, o Options) Plan {
	canaries, rest, voters, skipped := o.divide(hosts)
	slices.SortStableFunc(voters, leaderLast)

	// divide picks no voter as a canary unless it is named, so it finds none if only voters are online.
	firstOnline := slices.IndexFunc(voters, func(h Host) bool { return h.Online })
	lacksCanary := o.Canary > 0 && len(canaries) == 0
	if o.VoterCanary && lacksCanary && len(voters) > 1 && firstOnline >= 0 {
		canaries = []Host{voters[firstOnline]}
		voters = slices.Delete(voters, firstOnline, firstOnline+1)
	}

	// If the canaries include a voter, they also go one at a time.
	canariesAtOnce := len(canaries)
	if slices.ContainsFunc(canaries, func(h Host) bool { return h.Voter }) {
		canariesAtOnce = 1
	}

	// A percentage of concurrency does not count the offline hosts that are left out.
	counted := 0
	for _, h := range rest {
		if h.Online || o.Plain {
			counted++
		}
	}
	atOnce := o.AtOnce.of(counted, minAtOnce)
	maxErrors := o.MaxErrors.of(len(rest), minErrors)

	p := Plan{skipped: skipped}
	p.addPhase(o, Phase{Name: Canaries, Hosts: canaries, AtOnce: canariesAtOnce})
	p.addPhase(o, Phase{Name: Rest, Hosts: rest, AtOnce: atOnce, MaxErrors: maxErrors})
	p.addPhase(o, Phase{Name: Voters, Hosts: voters, AtOnce: 1})
	return p
}

// divide puts each host in one group. See Options.Plain for their order.
func (o Options) divide(hosts []Host) (canaries, rest, voters, skipped []Host) {
	hosts = slices.SortedFunc(slices.Values(hosts), func(a, b Host) int {
		if o.Plain {
			return cmp.Or(nodeset.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID))
		}
		return cmp.Compare(a.ID, b.ID)
	})

	for _, h := range hosts {
		if o.Plain {
			h.Voter = false // so that later steps also treat it as an ordinary host
		}
		needsCanary := len(o.named) == 0 && len(canaries) < o.Canary

		switch {
		case o.skips(h):
			skipped = append(skipped, h)
		case slices.Contains(o.named, h.ID):
			canaries = append(canaries, h)
		case h.Voter:
			voters = append(voters, h)
		case needsCanary && h.Online:
			canaries = append(canaries, h)
		default:
			rest = append(rest, h)
		}
	}
	return canaries, rest, voters, skipped
}

func leaderLast(a, b Host) int {
	switch {
	case a.Leader == b.Leader:
		return 0
	case a.Leader:
		return 1
	}
	return -1
}

func (o Options) isUpToDate(h Host) bool { return o.installed[h.Digest] && !h.replaced }

// addPhase moves the hosts that take no part to p.Done and p.Away, and adds the phase if any remain.
func (p *Plan) addPhase(o Options, phase Phase) {
	var todo []Host
	for _, h := range phase.Hosts {
		switch {
		case o.isUpToDate(h):
			p.Done = append(p.Done, h)
		case !h.Online && !o.Plain:
			p.Away = append(p.Away, h)
		default:
			todo = append(todo, h)
		}
	}
	if len(todo) == 0 {
		return
	}

	phase.Hosts = todo
	phase.AtOnce = max(1, min(phase.AtOnce, len(todo)))
	p.Phases = append(p.Phases, phase)
}

// Hosts returns the number of hosts in all phases.
func (p Plan) Hosts() (n int) {
	for _, phase := range p.Phases {
		n += len(phase.Hosts)
	}
	return n
}

// Next returns the hosts for the phase's next command, given how many have finished and how
// many of those failed. It returns none when the phase is over. One command covers a whole
// phase (up to Plan.round hosts); the quorum applies rate control, so the phase continues if
// the client exits. Voters get one command each, because the other voters must be checked
// before each one.
func (p Phase) Next(done, failed int) []Host {
	if failed > p.MaxErrors || done >= len(p.Hosts) {
		return nil
	}
	if p.hasVoters() {
		return p.Hosts[done : done+1]
	}
	return p.Hosts[done:]
}

func (p Phase) hasVoters() bool {
	return slices.ContainsFunc(p.Hosts, func(h Host) bool { return h.Voter })
}

// RateControl returns the concurrency and error limit for a command that covers this many of
// the phase's hosts. A host that starts and never reports counts as failed after its deadline
// (fleet.Command.Failures).
func (p Phase) RateControl(hosts int) (concurrency, maxErrors string) {
	// Canaries that all start together, or a single voter, leave no host for the command to hold back.
	// Next still stops the phase after a failure.
	if p.AtOnce >= hosts && p.Name != Rest {
		return "100%", "100%"
	}
	return strconv.Itoa(min(p.AtOnce, hosts)), strconv.Itoa(min(p.MaxErrors, hosts))
}

// rounds returns the number of sequential batches needed for this many hosts.
func (p Phase) rounds(hosts int) int { return (hosts + p.AtOnce - 1) / p.AtOnce }
