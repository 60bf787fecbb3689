package resource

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
)

const (
	ufwComment    = "fleet"
	ufwCommentHex = "comment=666c656574"
)

// ufwRule is one numbered rule. An application profile can have several tuples.
type ufwRule struct {
	tuples   [][]string // action, protocol, ports, destination, source ports, source, [two profiles,] direction
	own      bool       // it has fleet's comment
	iptables [][]string // the arguments that follow -A
}

// parseUFW reads user.rules or user6.rules.
func parseUFW(content string) (rules []ufwRule) {
	content, _, _ = strings.Cut(content, "### END RULES ###")
	profiles := map[string]int{}
	current := -1
	for line := range strings.Lines(content) {
		if args, ok := strings.CutPrefix(line, "-A "); ok && current >= 0 {
			rules[current].iptables = append(rules[current].iptables, strings.Fields(args))
		}
		text, ok := strings.CutPrefix(line, "### tuple ### ")
		t := slices.DeleteFunc(strings.Fields(text), func(f string) bool { return strings.HasPrefix(f, "comment=") })
		if !ok || len(t) != 7 && len(t) != 9 {
			continue
		}
		current = len(rules)
		if len(t) == 9 {
			key := strings.Join([]string{t[3], t[5], t[6], t[7], t[8]}, " ")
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
	return strings.HasPrefix(u.tuples[0][0], "allow") || strings.HasPrefix(u.tuples[0][0], "limit")
}

func (u ufwRule) routes() bool { return strings.HasPrefix(u.tuples[0][0], "route:") }

// sameMatch reports whether ufw considers u and r the same rule, ignoring their actions.
func (u ufwRule) sameMatch(r portRule) bool {
	t := u.tuples[0]
	source, _ := document.ParseNetwork(t[5])
	return len(t) == 7 && !u.routes() && t[1] == r.protocol && t[2] == r.ports(":") && strings.HasSuffix(t[3], "/0") &&
		t[4] == "any" && source == r.source && t[6] == "in"
}

// contradicts reports whether u would defeat r. Bans, and fleet's own rules for a narrower
// source, are exceptions that stay.
func (u ufwRule) contradicts(r portRule) bool {
	return !u.routes() && u.allows() != r.open && slices.ContainsFunc(u.tuples, func(t []string) bool {
		source, _ := document.ParseNetwork(t[5])
		exception := (u.own || r.open) && !covers(source, r.source)
		if !strings.HasPrefix(t[len(t)-1], "in") || t[1] != "any" && t[1] != r.protocol || !source.Overlaps(r.source) || exception {
			return false
		}
		return slices.ContainsFunc(strings.Split(t[2], ","), func(ports string) bool {
			first, last, ok := document.ParsePorts(ports)
			return !ok || first <= r.last && r.first <= last // not ok: any port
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
	add, action := []string{"ufw"}, "deny"
	if i := slices.IndexFunc(rules, conflict); i >= 0 {
		add = append(add, "insert", strconv.Itoa(offset+i+1))
	}
	if r.open {
		action = "allow"
	}
	return append(commands, append(add, action, "proto", r.protocol, "from", r.source.String(), "to", "any", "port", r.ports(":"), "comment", ufwComment)), nil
}

func ensureUFW(ctx context.Context, s *step, r portRule) error {
	if lookPath("ufw") == "" || !strings.EqualFold(setting("/etc/ufw/ufw.conf", "ENABLED"), "yes") {
		return errInactive
	}
	if _, err := s.read(ctx, "iptables", "-w", "-S", "ufw-user-input"); exitCode(err) == 1 { // the check that ufw itself uses to tell whether it is active
		return errInactive
	} else if err != nil {
		return err
	}
	ipv6 := strings.EqualFold(setting("/etc/default/ufw", "IPV6"), "yes")
	if r.source.Addr().Is6() && !ipv6 {
		return fmt.Errorf("%s: IPv6 is disabled in /etc/default/ufw", s.subject)
	}
	reload := []string{"ufw", "reload"}
	u := undo{Commands: [][]string{reload}}
	var commands [][]string
	offset, stale := 0, false
	for _, family := range []struct {
		path, program string
		all           netip.Addr
	}{{"/etc/ufw/user.rules", "iptables", netip.IPv4Unspecified()}, {"/etc/ufw/user6.rules", "ip6tables", netip.IPv6Unspecified()}} {
		if family.all.Is6() && !ipv6 {
			break
		}
		content, err := os.ReadFile(family.path)
		if err != nil {
			return err
		}
		u.Files = append(u.Files, savedFile{Path: family.path, Content: content, Mode: 0o640}) // as ufw writes them
		rules, part := parseUFW(string(content)), r
		if !r.source.IsValid() {
			part.source = netip.PrefixFrom(family.all, 0)
		}
		if part.source.Addr().Is4() == family.all.Is4() {
			plan, found := planUFW(rules, offset, part)
			commands = append(plan, commands...) // IPv6 first, because IPv4 rules shift its numbers
			if found != nil && len(found.iptables) > 0 {
				_, err := s.read(ctx, family.program, append([]string{"-w", "-C"}, found.iptables[len(found.iptables)-1]...)...)
				stale = stale || err != nil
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
	return changePort(ctx, s, r, "ufw", u, nil, commands)
}
