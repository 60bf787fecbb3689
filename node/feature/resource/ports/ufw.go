package ports

// The ufw backend reads ufw's rule files, and changes them with ufw. The first matching rule
// wins, so a rule is inserted before the first one that contradicts it.
//
// "ufw insert" and "ufw delete" refer to rules by number. The files have no numbers, so this code
// counts as ufw does: from 1, through the IPv4 rules and then the IPv6 rules.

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
	ufwCommentHex = "comment=666c656574" // ufwComment, as the rule files encode it
)

// A tuple is ufw's own summary of a rule; see parseUFW. These are its fields, followed by the direction.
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
	ruleOfProfile := map[string]int{} // indexes in rules
	current := -1                     // index of the rule that has the latest tuple
	for line := range strings.Lines(content) {
		if args, ok := strings.CutPrefix(line, "-A "); ok && current >= 0 {
			rules[current].iptables = append(rules[current].iptables, strings.Fields(args))
		}

		text, ok := strings.CutPrefix(line, "### tuple ### ")
		if !ok {
			continue
		}
		fields := strings.Fields(text)
		own := slices.Contains(fields, ufwCommentHex)
		tuple := slices.DeleteFunc(fields, func(f string) bool { return strings.HasPrefix(f, "comment=") })
		if len(tuple) != plainTupleLen && len(tuple) != profileTupleLen {
			continue
		}

		// A tuple starts a new rule, unless an earlier one has the same addresses, application
		// profiles and direction. ufw gives such tuples one number.
		newRule := len(rules)
		current = newRule
		if len(tuple) == profileTupleLen {
			key := tuple[tupleDestination] + " " + strings.Join(tuple[tupleSource:], " ")
			if earlier, seen := ruleOfProfile[key]; seen {
				current = earlier
			}
			ruleOfProfile[key] = current
		}
		if current == newRule {
			rules = append(rules, ufwRule{own: own})
		}
		rules[current].tuples = append(rules[current].tuples, tuple)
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

// contradicts reports whether u would defeat r if it came first. A rule for only a part of r's
// source is a deliberate exception if it is a ban or one of fleet's own. For example, opening a
// port to everyone must not lift "deny from 192.0.2.7".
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
		isBan := !u.allows()
		exception := (u.own || isBan) && !covers(source, r.source)
		if !source.Overlaps(r.source) || exception {
			return false
		}
		return ufwPortsOverlap(t[tuplePorts], r)
	})
}

// ufwPortsOverlap reports whether a list such as "80,8000:8080" or "any" has one of r's ports.
func ufwPortsOverlap(list string, r portRule) bool {
	return slices.ContainsFunc(strings.Split(list, ","), func(ports string) bool {
		first, last, ok := document.ParsePorts(ports)
		if !ok { // any port
			return true
		}
		return first <= r.last && r.first <= last
	})
}

// planUFW returns the commands that put r into effect, or the existing rule if r is already in
// effect. r.source must be set. rules holds the rules for r's address family, which ufw
// numbers from offset+1.
func planUFW(rules []ufwRule, offset int, r portRule) (commands [][]string, found *ufwRule) {
	conflict := func(u ufwRule) bool { return u.contradicts(r) }
	numberOf := func(index int) string { return strconv.Itoa(offset + index + 1) }

	// An existing rule for the same traffic suffices, unless it or an earlier one contradicts r. In
	// that case, it is deleted and r is added in the right place.
	same := slices.IndexFunc(rules, func(u ufwRule) bool { return u.sameMatch(r) })
	if same >= 0 {
		if !slices.ContainsFunc(rules[:same+1], conflict) {
			return nil, &rules[same]
		}
		commands = append(commands, []string{"ufw", "--force", "delete", numberOf(same)})
		rules = slices.Delete(slices.Clone(rules), same, same+1)
	}

	add := []string{"ufw"}
	if i := slices.IndexFunc(rules, conflict); i >= 0 {
		add = append(add, "insert", numberOf(i))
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

// ensureUFW puts r into effect for IPv4, IPv6 or both, depending on r's source. It returns
// errInactive if ufw is not the active firewall.
func (a *Action) ensureUFW(ctx context.Context, s *converge.Step, r portRule) error {
	if s.Host.LookPath("ufw") == "" || !strings.EqualFold(readConfigValue("/etc/ufw/ufw.conf", "ENABLED"), "yes") {
		return errInactive
	}
	// ufw itself counts as active if its chain is loaded. iptables exits with 1 if the chain is missing.
	if _, err := s.Read(ctx, "iptables", "-w", "-S", "ufw-user-input"); converge.ExitCode(err) == 1 {
		return errInactive
	} else if err != nil {
		return err
	}

	ipv6 := strings.EqualFold(readConfigValue("/etc/default/ufw", "IPV6"), "yes")
	if r.source.Addr().Is6() && !ipv6 {
		return fmt.Errorf("%s: IPv6 is disabled in /etc/default/ufw", s.Subject)
	}

	// To undo the change, the guard restores the rule files that the loop saves, and reloads them.
	reload := []string{"ufw", "reload"}
	undo := guard.Undo{Commands: [][]string{reload}}

	var commands [][]string
	offset := 0    // how many rules the previous family has
	stale := false // a rule is in ufw's files, but not in the kernel
	for _, family := range ufwFamilies {
		if family.all.Is6() && !ipv6 {
			break
		}
		content, err := os.ReadFile(family.path)
		if err != nil {
			return err
		}
		undo.Files = append(undo.Files, guard.SavedFile{Path: family.path, Content: content, Mode: 0o640}) // as ufw writes them
		rules := parseUFW(string(content))

		// A rule without a source is needed once in each family.
		familyRule := r
		if !r.source.IsValid() {
			familyRule.source = netip.PrefixFrom(family.all, 0)
		}
		if familyRule.source.Addr().Is4() == family.all.Is4() {
			plan, existing := planUFW(rules, offset, familyRule)

			// Adding or deleting an IPv4 rule renumbers all IPv6 rules, so the IPv6 commands must run first.
			commands = append(plan, commands...)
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
	return a.changePort(ctx, s, r, "ufw", undo, nil, commands)
}
