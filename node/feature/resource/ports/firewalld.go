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

	defaultZone := cmp.Or(setting(firewalldConfig, "DefaultZone"), "public")
	var used []string
	var commands, reverse [][]string
	for _, base := range [][]string{{"firewall-cmd"}, {"firewall-cmd", "--permanent"}} {
		listing, err := s.Read(ctx, base[0], slices.Concat(base[1:], []string{"--list-all-zones"})...)
		if converge.ExitCode(err) == firewalldNotRunning {
			return errInactive
		} else if err != nil {
			return err
		}

		for _, z := range parseZones(listing) {
			banList := z.blocks && !z.hasInterfaces
			wouldLiftBan := r.open && banList
			applies := z.active && !wouldLiftBan
			if z.name == defaultZone || applies {
				used = append(used, z.name)
			}
			if !slices.Contains(used, z.name) {
				continue
			}

			edit := func(do, undo string, rules, except []portRule) {
				for _, o := range rules {
					if !slices.Contains(except, o) {
						commands = append(commands, slices.Concat(base, []string{"--zone=" + z.name, do + richRule(o)}))
						reverse = append(reverse, slices.Concat(base, []string{"--zone=" + z.name, undo + richRule(o)}))
					}
				}
			}
			wanted := sortRules(append(r.without(z.rules), r))
			edit("--add-rich-rule=", "--remove-rich-rule=", wanted, z.rules)
			edit("--remove-rich-rule=", "--add-rich-rule=", z.rules, wanted)
		}
	}

	if len(used) == 0 {
		return fmt.Errorf("firewalld has no active zone, and no zone %q", defaultZone)
	}
	if len(commands) == 0 {
		if a.firewalld.state != state {
			a.firewalld = firewalldCache{state, map[portRule]bool{}}
		}
		a.firewalld.inSync[r] = known
		return nil
	}

	slices.Reverse(reverse)
	return a.changePort(ctx, s, r, "firewalld", guard.Undo{Commands: reverse}, nil, commands)
}

// firewalldRuns reports whether a process has firewalld's name.
func firewalldRuns() bool {
	paths, _ := filepath.Glob("/proc/[0-9]*/comm") // the pattern is valid
	return slices.ContainsFunc(paths, func(path string) bool {
		name, err := os.ReadFile(path)
		return err == nil && string(name) == "firewalld\n"
	})
}
