package ports

// The firewalld backend keeps rich rules in the zones that are in use, in the runtime and the
// permanent configuration. It never reloads, which would discard others' runtime rules.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/feature/resource/converge"
	"fleet/node/feature/resource/guard"
	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
)

const (
	firewalldConfig     = "/etc/firewalld/firewalld.conf"
	firewalldNotRunning = 252 // exit code of firewall-cmd
)

// firewalldCache remembers which rules firewall-cmd has confirmed. It is valid while the
// digest of firewalld's configuration equals state.
type firewalldCache struct {
	state  fleet.Digest
	inSync map[portRule]bool
}

// firewalldState returns a digest of firewalld's runtime and permanent configuration.
// known is false if any part was unreadable, and the digest then proves nothing.
func firewalldState(ctx context.Context, s *converge.Step) (state fleet.Digest, known bool) {
	all, err := s.Read(ctx, "nft", "--stateless", "list", "table", "inet", "firewalld")
	zones, _ := filepath.Glob("/etc/firewalld/zones/*.xml") // the pattern is valid
	for _, path := range append(zones, firewalldConfig) {
		content, readErr := os.ReadFile(path)
		all += path + string(content)
		err = errors.Join(err, readErr)
	}
	return fleet.Sum([]byte(all)), err == nil
}

// richRule formats a rule as firewalld lists it, for example:
//
//	rule priority="-30009" family="ipv4" source address="10.0.0.0/8" port port="22" protocol="tcp" accept
//
// firewalld tries lower priorities first, and negative ones before the zone's services and ports.
// A port that is open to all comes after those, so that bans still apply.
func richRule(r portRule) string {
	const (
		basePriority      = -30001
		openToAllPriority = 1
	)

	priority := basePriority - r.source.Bits() // a narrower source comes first; Bits is -1 without one
	source := ""
	switch {
	case r.source.Addr().Is4():
		source = fmt.Sprintf(` family="ipv4" source address="%s"`, r.source)
	case r.source.IsValid():
		source = fmt.Sprintf(` family="ipv6" source address="%s"`, r.source)
	case r.open:
		priority = openToAllPriority
	}
	return fmt.Sprintf(`rule priority="%d"%s port port="%s" protocol="%s" %s`, priority, source, r.ports("-"), r.protocol, r.verdict())
}

// The parts of richRulePattern.
const (
	richRulePriority = `rule priority="\S+"`
	richRuleSource   = `(?: family="\S+" source address="(\S+)")?`
	richRulePorts    = ` port port="(\S+)" protocol="(\S+)"`
	richRuleVerdict  = ` (accept|drop)`
)

// richRulePattern captures the source, ports, protocol and verdict of a result of richRule.
var richRulePattern = lazyregexp.New("^" + richRulePriority + richRuleSource + richRulePorts + richRuleVerdict + "$")

type zone struct {
	name          string
	active        bool
	blocks        bool // its target drops or rejects
	hasInterfaces bool
	rules         []portRule // only those in the form of richRule
}

// parseZones reads the output of firewall-cmd --list-all-zones, which has a section for each zone:
//
//	public (active)
//	  target: default
//	  interfaces: eth0
//	  rich rules:
//	    rule priority="1" port port="80" protocol="tcp" accept
func parseZones(listing string) (zones []zone) {
	for line := range strings.Lines(listing) {
		text := strings.TrimSpace(line)
		startsZone := text != "" && line[0] != ' ' && line[0] != '\t'
		if startsZone {
			name, flags, _ := strings.Cut(text, " ")
			zones = append(zones, zone{name: name, active: strings.Contains(flags, "active")})
		}
		if len(zones) == 0 {
			continue
		}

		z := &zones[len(zones)-1]
		switch key, value, _ := strings.Cut(text, ":"); key {
		case "target":
			z.blocks = strings.Contains(value, "DROP") || strings.Contains(value, "REJECT")
		case "interfaces":
			z.hasInterfaces = value != ""
		}
		if r, ok := parseOwnRichRule(text); ok {
			z.rules = append(z.rules, r)
		}
	}
	return zones
}

// parseOwnRichRule is the inverse of richRule. A rule counts as fleet's own only if richRule would
// produce exactly the same text, including the priority.
func parseOwnRichRule(text string) (portRule, bool) {
	m := richRulePattern.FindStringSubmatch(text)
	if m == nil {
		return portRule{}, false
	}
	network, ports, protocol, verdict := m[1], m[2], m[3], m[4]
	r, err := parsePortRule(ports, protocol, network, verdict == "accept")
	if err != nil {
		return portRule{}, false
	}
	return r, richRule(r) == text
}

func (a *Action) editFirewalld(ctx context.Context, s *converge.Step, e edit) error {
	// Look for the firewalld process first: firewall-cmd is slow, and without D-Bus it fails with
	// errors other than "not running".
	if s.Host.LookPath("firewall-cmd") == "" || !firewalldRuns() {
		return errInactive
	}

	state, known := firewalldState(ctx, s)
	if known && a.firewalld.state == state && a.firewalld.inSync[e.rule] && !e.remove {
		return nil
	}

	plan := &firewalldPlan{edit: e, defaultZone: cmp.Or(readConfigValue(firewalldConfig, "DefaultZone"), "public")}
	// The runtime configuration comes first, so that its active zones also change permanently.
	if err := plan.addConfiguration(ctx, s); err != nil {
		return err
	}
	if err := plan.addConfiguration(ctx, s, "--permanent"); err != nil {
		return err
	}

	if len(plan.zones) == 0 {
		return fmt.Errorf("firewalld has no active zone, and no zone %q", plan.defaultZone)
	}
	if len(plan.commands) == 0 {
		// Unless it was to be removed, the rule is in effect. Cache that, so that later passes can skip firewall-cmd.
		if a.firewalld.state != state {
			a.firewalld = firewalldCache{state: state, inSync: map[portRule]bool{}}
		}
		a.firewalld.inSync[e.rule] = known && !e.remove
		return nil
	}

	slices.Reverse(plan.undo)
	return a.changePort(ctx, s, e, backendFirewalld, guard.Undo{Commands: plan.undo}, nil, plan.commands)
}

// firewalldPlan collects the commands that carry out an edit.
type firewalldPlan struct {
	edit
	defaultZone string

	zones    []string // that get the rule
	commands [][]string
	undo     [][]string // the opposite of each command
}

// addConfiguration plans the changes to the configuration that flags of firewall-cmd select.
func (p *firewalldPlan) addConfiguration(ctx context.Context, s *converge.Step, flags ...string) error {
	args := slices.Concat(flags, []string{"--list-all-zones"})
	listing, err := s.Read(ctx, "firewall-cmd", args...)
	if converge.ExitCode(err) == firewalldNotRunning {
		return errInactive
	}
	if err != nil {
		return err
	}

	for _, z := range parseZones(listing) {
		// A blocking zone without interfaces gets only the traffic of the source addresses that are
		// assigned to it, so it is a list of banned clients. Opening a port there would admit them.
		banList := z.blocks && !z.hasInterfaces
		wouldLiftBan := p.rule.open && banList
		applies := z.active && !wouldLiftBan
		if z.name == p.defaultZone || applies || p.remove { // a zone that had the rule may be idle now
			p.zones = append(p.zones, z.name)
		}

		// This includes the zones that an earlier call selected.
		if slices.Contains(p.zones, z.name) {
			p.addZone(z, flags)
		}
	}
	return nil
}

// addZone plans to add the rules that a zone lacks, and then to remove those that they replace.
func (p *firewalldPlan) addZone(z zone, flags []string) {
	const add, remove = "--add-rich-rule=", "--remove-rich-rule="
	command := func(option string, r portRule) []string {
		return slices.Concat([]string{"firewall-cmd"}, flags, []string{"--zone=" + z.name, option + richRule(r)})
	}

	wanted := p.applyTo(z.rules)
	for _, r := range wanted {
		if !slices.Contains(z.rules, r) {
			p.commands = append(p.commands, command(add, r))
			p.undo = append(p.undo, command(remove, r))
		}
	}
	for _, r := range z.rules {
		if !slices.Contains(wanted, r) {
			p.commands = append(p.commands, command(remove, r))
			p.undo = append(p.undo, command(add, r))
		}
	}
}

// firewalldRuns reports whether a process has firewalld's name.
func firewalldRuns() bool {
	paths, _ := filepath.Glob("/proc/[0-9]*/comm") // the pattern is valid
	return slices.ContainsFunc(paths, func(path string) bool {
		name, err := os.ReadFile(path)
		return err == nil && string(name) == "firewalld\n"
	})
}
