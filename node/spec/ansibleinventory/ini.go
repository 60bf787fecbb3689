package ansibleinventory

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"fleet/node/lib/lazyregexp"
)

// The kinds of a group's sections. They are also its keys in YAML.
const (
	sectionHosts    = "hosts"
	sectionChildren = "children"
	sectionVars     = "vars"
)

var (
	sectionLine = lazyregexp.New(`^\[([^:\]\s]+)(?::(\w+))?\]\s*(?:#.*)?$`)
	childLine   = lazyregexp.New(`^([^:\]\s]+)\s*(?:#.*)?$`)

	errSection = errors.New("invalid section: expected [GROUP], [GROUP:children] or [GROUP:vars], without spaces")
)

// iniParser reads an INI inventory line by line.
type iniParser struct {
	inv     *inventory
	line    int
	group   *group // of the current section
	section string

	// A group can be used before the section that declares it, so uses are checked at the end.
	declared map[*group]bool
	uses     []groupUse
}

// groupUse is a line that names a group as a child, or starts its variables.
type groupUse struct {
	group *group
	line  int
}

func parseINI(text string) (*inventory, error) {
	inv := newInventory()
	p := iniParser{inv: inv, group: inv.groups[groupUngrouped], section: sectionHosts, declared: map[*group]bool{}}
	for line := range strings.Lines(text) {
		p.line++
		if err := p.parseLine(strings.TrimSpace(line)); err != nil {
			return nil, fmt.Errorf("line %d: %w", p.line, err)
		}
	}

	for _, use := range p.uses {
		if !p.declared[use.group] && !use.group.isImplicit() {
			return nil, fmt.Errorf("line %d: the group is not defined: it needs a [GROUP] or [GROUP:children] section", use.line)
		}
	}
	return inv, nil
}

func (p *iniParser) parseLine(line string) error {
	if line == "" || line[0] == '#' || line[0] == ';' {
		return nil
	}
	if match := sectionLine.FindStringSubmatch(line); match != nil {
		return p.startSection(match[1], cmp.Or(match[2], sectionHosts))
	}
	if strings.HasPrefix(line, "[") && strings.HasSuffix(line, "]") {
		return errSection
	}

	switch p.section {
	case sectionChildren:
		return p.parseChild(line)
	case sectionVars:
		return parseAssignment(line, p.group.vars)
	default:
		return p.parseHost(line)
	}
}

func (p *iniParser) startSection(groupName, section string) error {
	g, err := p.inv.ensureGroup(groupName)
	if err != nil {
		return err
	}
	p.group = g
	p.section = section

	switch section {
	case sectionHosts, sectionChildren:
		p.declared[p.group] = true
	case sectionVars:
		p.uses = append(p.uses, groupUse{p.group, p.line})
	default:
		return errSection
	}
	return nil
}

func (p *iniParser) parseChild(line string) error {
	match := childLine.FindStringSubmatch(line)
	if match == nil {
		return errors.New("expected a group name")
	}

	child, err := p.inv.ensureGroup(match[1])
	if err != nil {
		return err
	}
	child.parents = append(child.parents, p.group)
	p.uses = append(p.uses, groupUse{child, p.line})
	return nil
}

// parseHost reads a line such as: web[1:3] ansible_user=deploy
func (p *iniParser) parseHost(line string) error {
	words, err := splitWords(line)
	if err != nil {
		return err
	}

	// The line is neither blank nor a comment, so it has a first word.
	vars := variables{}
	for _, word := range words[1:] {
		if err := parseAssignment(word, vars); err != nil {
			return err
		}
	}
	return p.inv.addHosts(p.group, words[0], vars)
}

func parseAssignment(text string, into variables) error {
	name, value, ok := strings.Cut(text, "=")
	if !ok {
		return errors.New("expected a variable as KEY=VALUE")
	}
	into.set(strings.TrimSpace(name), literalValue(strings.TrimSpace(value)))
	return nil
}
