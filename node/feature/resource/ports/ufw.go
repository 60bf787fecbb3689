package ports

// The ufw backend reads ufw's rule files, and changes them with ufw. The first matching rule
// wins, so a rule is inserted before the first one that contradicts it.

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"

	"fleet/node/document"
	"fleet/node/feature/resource/converge"
	"fleet/node/feature/resource/guard"
)

const (
	ufwComment    = "fleet"
	ufwCommentHex = "comment=666c656574"
)

// The fields of a tuple in ufw's rule files. The direction is the last one.
const (
	tupleAction = iota
	tupleProtocol
	tuplePorts
	tupleDestination
	tupleSourcePorts
	tupleSource

	plainTupleLen   = 7
	profileTupleLen = 9 // with two application profiles before the direction
)

// ufwRule is one numbered rule. An application profile can have several tuples.
type ufwRule struct {
	tuples   [][]string
	own      bool       // it has fleet's comment
	iptables [][]string // the arguments that follow -A
}

// parseUFW reads user.rules or user6.rules, where each tuple precedes its iptables rules:
//
//	### tuple ### allow tcp 22 0.0.0.0/0 any 0.0.0.0/0 in
//	-A ufw-user-input -p tcp --dport 22 -j ACCEPT
func parseUFW(content string) (rules []ufwRule) {
	content, _, _ = strings.Cut(content, "### END RULES ###")
	profiles := map[string]int{}
	current := -1 // index of the rule that has the latest tuple
	for line := range strings.Lines(content) {
		if args, ok := strings.CutPrefix(line, "-A "); ok && current >= 0 {
			rules[current].iptables = append(rules[current].iptables, strings.Fields(args))
		}

		text, ok := strings.CutPrefix(line, "### tuple ### ")
		if !ok {
			continue
		}
		t := slices.DeleteFunc(strings.Fields(text), func(f string) bool { return strings.HasPrefix(f, "comment=") })
		if len(t) != plainTupleLen && len(t) != profileTupleLen {
			continue
		}

		current = len(rules)
		if len(t) == profileTupleLen {
			// Tuples with the same addresses, profiles and direction share a number.
			key := t[tupleDestination] + " " + strings.Join(t[tupleSource:], " ")
			if i, seen := profiles[key]; seen {
				current = i
			}
			profiles[key] = current
		}
		if current == len(rules) {
			rules = append(rules, ufwRule{own: slices.Contains(strings.Fields(text), ufwCommentHex)})
		}
		rules[current].tuples = append(rules[current].tuples, t)
	}
	return rules
}

func (u ufwRule) allows() bool {
	action := u.tuples[0][tupleAction]
	return strings.HasPrefix(action, "allow") || strings.HasPrefix(action, "limit")
}

func (u ufwRule) routes() bool { return strings.HasPrefix(u.tuples[0][tupleAction], "route:") }

// sameMatch reports whether ufw considers u and r the same rule, ignoring their actions.
func (u ufwRule) sameMatch(r portRule) bool {
	t := u.tuples[0]
	if len(t) != plainTupleLen || u.routes() || t[len(t)-1] != "in" {
		return false
	}

	source, _ := document.ParseNetwork(t[tupleSource])
	samePorts := t[tupleProtocol] == r.protocol && t[tuplePorts] == r.ports(":") && t[tupleSourcePorts] == "any"
	anyDestination := strings.HasSuffix(t[tupleDestination], "/0")
	return samePorts && anyDestination && source == r.source
}

// contradicts reports whether u would defeat r. Bans, and fleet's own rules for a narrower
// source, are exceptions that stay.
func (u ufwRule) contradicts(r portRule) bool {
	if u.routes() || u.allows() == r.open {
		return false
	}
	return slices.ContainsFunc(u.tuples, func(t []string) bool {
		inbound := strings.HasPrefix(t[len(t)-1], "in")
		sameProtocol := t[tupleProtocol] == "any" || t[tupleProtocol] == r.protocol
		if !inbound || !sameProtocol {
			return false
		}

		source, _ := document.ParseNetwork(t[tupleSource])
		exception := (u.own || r.open) && !covers(source, r.source)
		if !source.Overlaps(r.source) || exception {
			return false
		}

		return slices.ContainsFunc(strings.Split(t[tuplePorts], ","), func(ports string) bool {
			first, last, ok := document.ParsePorts(ports)
			if !ok { // any port
				return true
			}
			return first <= r.last && r.first <= last
		})
	})
}

// planUFW returns the commands that put r into effect, or the existing rule if r is already in
// effect. r.source must be set. rules holds the rules for r's address family, which ufw
// numbers from offset+1.
func planUFW(rules []ufwRule, offset int, r portRule) (commands [][]string, found *ufwRule) {
	conflict := func(u ufwRule) bool { return u.contradicts(r) }
	same := slices.IndexFunc(rules, func(u ufwRule) bool { return u.sameMatch(r) })
	if same >= 0 {
		if !slices.ContainsFunc(rules[:same+1], conflict) {
			return nil, &rules[same]
		}
		commands = append(commands, []string{"ufw", "--force", "delete", strconv.Itoa(offset + same + 1)})
		rules = slices.Delete(slices.Clone(rules), same, same+1)
	}

	add := []string{"ufw"}
	if i := slices.IndexFunc(rules, conflict); i >= 0 {
		add = append(add, "insert", strconv.Itoa(offset+i+1))
	}
	action := "deny"
	if r.open {
		action = "allow"
	}
	add = append(add, action, "proto", r.protocol, "from", r.source.String())
	add = append(add, "to", "any", "port", r.ports(":"), "comment", ufwComment)
	return append(commands, add), nil
}

// isLoaded asks iptables or ip6tables whether the kernel has the last of u's iptables rules.
func (u ufwRule) isLoaded(ctx context.Context, s *converge.Step, program string) bool {
	if len(u.iptables) == 0 {
		return true
	}
	last := u.iptables[len(u.iptables)-1]
	_, err := s.Read(ctx, program, append([]string{"-w", "-C"}, last...)...)
	return err == nil
}

// ufwFamilies are the address families, in the order in which ufw numbers their rules.
var ufwFamilies = []struct {
	path, program string
	all           netip.Addr
}{
	{"/etc/ufw/user.rules", "iptables", netip.IPv4Unspecified()},
	{"/etc/ufw/user6.rules", "ip6tables", netip.IPv6Unspecified()},
}

func (a *Action) ensureUFW(ctx context.Context, s *converge.Step, r portRule) error {
	if s.Host.LookPath("ufw") == "" || !strings.EqualFold(setting("/etc/ufw/ufw.conf", "ENABLED"), "yes") {
		return errInactive
	}
	// This is how ufw itself determines whether it is active.
	if _, err := s.Read(ctx, "iptables", "-w", "-S", "ufw-user-input"); converge.ExitCode(err) == 1 {
		return errInactive
	} else if err != nil {
		return err
	}

	ipv6 := strings.EqualFold(setting("/etc/default/ufw", "IPV6"), "yes")
	if r.source.Addr().Is6() && !ipv6 {
		return fmt.Errorf("%s: IPv6 is disabled in /etc/default/ufw", s.Subject)
	}

	reload := []string{"ufw", "reload"}
	u := guard.Undo{Commands: [][]string{reload}}
	var commands [][]string
	offset := 0
	stale := false // a rule is in ufw's files, but not in the kernel
	for _, family := range ufwFamilies {
		if family.all.Is6() && !ipv6 {
			break
		}
		content, err := os.ReadFile(family.path)
		if err != nil {
			return err
		}
		u.Files = append(u.Files, guard.SavedFile{Path: family.path, Content: content, Mode: 0o640}) // as ufw writes them
		rules := parseUFW(string(content))

		// A rule without a source is needed once in each family.
		part := r
		if !r.source.IsValid() {
			part.source = netip.PrefixFrom(family.all, 0)
		}
		if part.source.Addr().Is4() == family.all.Is4() {
			plan, existing := planUFW(rules, offset, part)
			commands = append(plan, commands...) // IPv6 first, because IPv4 rules shift its numbers
			if existing != nil && !existing.isLoaded(ctx, s, family.program) {
				stale = true
			}
		}
		offset = len(rules)
	}

	if stale {
		commands = append([][]string{reload}, commands...)
	}
	if len(commands) == 0 {
		return nil
	}
	return a.changePort(ctx, s, r, "ufw", u, nil, commands)
}
