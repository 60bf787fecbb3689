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

// tupleDirection returns the last field of a tuple, such as "in", "out" or "in_eth0".
func tupleDirection(tuple []string) string { return tuple[len(tuple)-1] }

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
func parseUFW(content string) []ufwRule {
	content, _, _ = strings.Cut(content, "### END RULES ###")
	p := ufwParser{ruleOfProfile: map[string]int{}}
	for line := range strings.Lines(content) {
		if text, ok := strings.CutPrefix(line, "### tuple ### "); ok {
			p.addTuple(strings.Fields(text))
		} else if args, ok := strings.CutPrefix(line, "-A "); ok {
			p.addIPTablesRule(strings.Fields(args))
		}
	}
	return p.rules
}

// ufwParser groups the lines of a rule file into numbered rules.
type ufwParser struct {
	rules         []ufwRule
	current       int            // index of the rule that has the latest tuple
	ruleOfProfile map[string]int // indexes in rules; see findOrAddRule
}

func (p *ufwParser) addTuple(fields []string) {
	own := slices.Contains(fields, ufwCommentHex)
	tuple := slices.DeleteFunc(fields, func(f string) bool { return strings.HasPrefix(f, "comment=") })
	if len(tuple) != plainTupleLen && len(tuple) != profileTupleLen {
		return
	}

	p.current = p.findOrAddRule(tuple, own)
	rule := &p.rules[p.current]
	rule.tuples = append(rule.tuples, tuple)
}

// findOrAddRule returns the index of a tuple's rule. A tuple starts a new rule, unless an earlier one
// has the same addresses, application profiles and direction. ufw gives such tuples one number.
func (p *ufwParser) findOrAddRule(tuple []string, own bool) int {
	newIndex := len(p.rules)
	if len(tuple) == profileTupleLen {
		key := tuple[tupleDestination] + " " + strings.Join(tuple[tupleSource:], " ")
		if earlier, seen := p.ruleOfProfile[key]; seen {
			return earlier
		}
		p.ruleOfProfile[key] = newIndex
	}
	p.rules = append(p.rules, ufwRule{own: own})
	return newIndex
}

func (p *ufwParser) addIPTablesRule(args []string) {
	if len(p.rules) == 0 {
		return // no tuple precedes it
	}
	rule := &p.rules[p.current]
	rule.iptables = append(rule.iptables, args)
}

func (u ufwRule) allows() bool {
	action := u.tuples[0][tupleAction]
	return strings.HasPrefix(action, "allow") || strings.HasPrefix(action, "limit")
}

func (u ufwRule) routes() bool { return strings.HasPrefix(u.tuples[0][tupleAction], "route:") }

// sameMatch reports whether ufw considers u and r the same rule, ignoring their actions.
func (u ufwRule) sameMatch(r portRule) bool {
	t := u.tuples[0]
	if len(t) != plainTupleLen || u.routes() || tupleDirection(t) != "in" {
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
		inbound := strings.HasPrefix(tupleDirection(t), "in")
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

// planUFWRemoval returns the command that deletes r, if fleet has added it. foreign reports that
// someone else has. The arguments are as in planUFW.
func planUFWRemoval(rules []ufwRule, offset int, r portRule) (commands [][]string, foreign bool) {
	i := slices.IndexFunc(rules, func(u ufwRule) bool { return u.sameMatch(r) && u.allows() == r.open })
	switch {
	case i < 0:
		return nil, false
	case !rules[i].own:
		return nil, true
	}
	return [][]string{{"ufw", "--force", "delete", strconv.Itoa(offset + i + 1)}}, false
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

// A ufwFamily is IPv4 or IPv6. Each has its own rule file and iptables program.
type ufwFamily struct {
	path, program string
	all           netip.Addr
}

// ufwFamilies are the address families, in the order in which ufw numbers their rules.
var ufwFamilies = []ufwFamily{
	{"/etc/ufw/user.rules", "iptables", netip.IPv4Unspecified()},
	{"/etc/ufw/user6.rules", "ip6tables", netip.IPv6Unspecified()},
}

// ruleFor returns r with an explicit source, and reports whether the family needs that rule. A rule
// without a source is needed once in each family.
func (f ufwFamily) ruleFor(r portRule) (_ portRule, needed bool) {
	if !r.source.IsValid() {
		r.source = netip.PrefixFrom(f.all, 0)
	}
	return r, r.source.Addr().Is4() == f.all.Is4()
}

// ufwChange collects what one port rule requires in each address family.
type ufwChange struct {
	commands     [][]string
	needsReload  bool              // the rule is in ufw's files, but not in the kernel
	foreign      bool              // the rule to remove is not fleet's
	oldFiles     []guard.SavedFile // for a rollback
	rulesCounted int               // how many rules the families so far have
}

// addFamily plans e for one family. It must be called in the order of ufwFamilies.
func (c *ufwChange) addFamily(ctx context.Context, s *converge.Step, family ufwFamily, e edit) error {
	content, err := os.ReadFile(family.path)
	if err != nil {
		return err
	}
	const mode = 0o640 // as ufw writes its files
	c.oldFiles = append(c.oldFiles, guard.SavedFile{Path: family.path, Content: content, Mode: mode})

	rules := parseUFW(string(content))
	offset := c.rulesCounted
	c.rulesCounted += len(rules)

	familyRule, needed := family.ruleFor(e.rule)
	if !needed {
		return nil
	}

	// A rule without a source and one for 0.0.0.0/0 are the same IPv4 rule in ufw.
	needsSameRule := func(kept portRule) bool {
		keptInFamily, _ := family.ruleFor(kept)
		return keptInFamily == familyRule
	}

	var commands [][]string
	switch {
	case !e.remove:
		var existing *ufwRule
		commands, existing = planUFW(rules, offset, familyRule)
		if existing != nil && !existing.isLoaded(ctx, s, family.program) {
			c.needsReload = true
		}
	case !slices.ContainsFunc(e.kept, needsSameRule):
		var foreign bool
		commands, foreign = planUFWRemoval(rules, offset, familyRule)
		c.foreign = c.foreign || foreign
	}

	// Adding or deleting an IPv4 rule renumbers all IPv6 rules, so the IPv6 commands must run first.
	c.commands = slices.Concat(commands, c.commands)
	return nil
}

// checkUFWActive returns errInactive unless ufw is installed, enabled and loaded.
func checkUFWActive(ctx context.Context, s *converge.Step) error {
	if s.Host.LookPath("ufw") == "" || !strings.EqualFold(readConfigValue("/etc/ufw/ufw.conf", "ENABLED"), "yes") {
		return errInactive
	}
	// ufw itself counts as active if its chain is loaded. iptables exits with 1 if the chain is missing.
	_, err := s.Read(ctx, "iptables", "-w", "-S", "ufw-user-input")
	if converge.ExitCode(err) == 1 {
		return errInactive
	}
	return err
}

// editUFW applies e for IPv4, IPv6 or both, depending on its rule's source. It returns
// errInactive if ufw is not the active firewall.
func (a *Action) editUFW(ctx context.Context, s *converge.Step, e edit) error {
	if err := checkUFWActive(ctx, s); err != nil {
		return err
	}

	ipv6 := strings.EqualFold(readConfigValue("/etc/default/ufw", "IPV6"), "yes")
	if e.rule.source.Addr().Is6() && !ipv6 && !e.remove {
		return fmt.Errorf("%s: IPv6 is disabled in /etc/default/ufw", s.Subject)
	}

	var change ufwChange
	for _, family := range ufwFamilies {
		if family.all.Is6() && !ipv6 {
			break
		}
		if err := change.addFamily(ctx, s, family, e); err != nil {
			return err
		}
	}
	if change.foreign {
		if err := reportKept(s, e.rule, "fleet did not add it to ufw"); err != nil {
			return err
		}
	}

	reload := []string{"ufw", "reload"}
	commands := change.commands
	if change.needsReload {
		commands = append([][]string{reload}, commands...)
	}
	if len(commands) == 0 {
		return nil
	}

	// To undo the change, the guard restores the rule files, and reloads them.
	undo := guard.Undo{Files: change.oldFiles, Commands: [][]string{reload}}
	return a.changePort(ctx, s, e, backendUFW, undo, nil, commands)
}
