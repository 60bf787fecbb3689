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

// richRule formats a rule as firewalld lists it. Negative priorities come before the zone's
// services and ports. A port that is open to all comes after them, so that bans still apply.
func richRule(r portRule) string {
	priority := -30001 - r.source.Bits() // a narrower source comes first
	source := ""
	switch {
	case r.source.Addr().Is4():
		source = fmt.Sprintf(` family="ipv4" source address="%s"`, r.source)
	case r.source.IsValid():
		source = fmt.Sprintf(` family="ipv6" source address="%s"`, r.source)
	case r.open:
		priority = 1
	}
	return fmt.Sprintf(`rule priority="%d"%s port port="%s" protocol="%s" %s`, priority, source, r.ports("-"), r.protocol, r.verdict())
}

// richRulePattern captures the source, ports, protocol and verdict of a result of richRule.
var richRulePattern = lazyregexp.New(`^rule priority="\S+"(?: family="\S+" source address="(\S+)")? port port="(\S+)" protocol="(\S+)" (accept|drop)$`)

type zone struct {
	name          string
	active        bool
	blocks        bool // its target drops or rejects
	hasInterfaces bool
	rules         []portRule // only those in the form of richRule
}

// parseZones reads the output of firewall-cmd --list-all-zones.
func parseZones(listing string) (zones []zone) {
	for line := range strings.Lines(listing) {
		text := strings.TrimSpace(line)
		if text != "" && line[0] != ' ' && line[0] != '\t' {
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
		if m := richRulePattern.FindStringSubmatch(text); m != nil {
			network, ports, protocol, verdict := m[1], m[2], m[3], m[4]
			if r, err := parsePortRule(ports, protocol, network, verdict == "accept"); err == nil && richRule(r) == text {
				z.rules = append(z.rules, r)
			}
		}
	}
	return zones
}

func (a *Action) ensureFirewalld(ctx context.Context, s *converge.Step, r portRule) error {
	// Look for the firewalld process first: firewall-cmd is slow, and without D-Bus it fails with
	// errors other than "not running".
	if s.Host.LookPath("firewall-cmd") == "" || !firewalldRuns() {
		return errInactive
	}

	state, known := firewalldState(ctx, s)
	if known && a.firewalld.state == state && a.firewalld.inSync[r] {
		return nil
	}

	plan := &firewalldPlan{rule: r, defaultZone: cmp.Or(readConfigValue(firewalldConfig, "DefaultZone"), "public")}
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
		if a.firewalld.state != state {
			a.firewalld = firewalldCache{state: state, inSync: map[portRule]bool{}}
		}
		a.firewalld.inSync[r] = known
		return nil
	}

	slices.Reverse(plan.undo)
	return a.changePort(ctx, s, r, "firewalld", guard.Undo{Commands: plan.undo}, nil, plan.commands)
}

// firewalldPlan collects the commands that put a rule into effect.
type firewalldPlan struct {
	rule        portRule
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
		banList := z.blocks && !z.hasInterfaces
		wouldLiftBan := p.rule.open && banList
		applies := z.active && !wouldLiftBan
		if z.name == p.defaultZone || applies {
			p.zones = append(p.zones, z.name)
		}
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

	wanted := sortRules(append(p.rule.subtractFromOpposing(z.rules), p.rule))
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
