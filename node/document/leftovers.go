package document

// Hosts keep what a step has done after the step is gone. This file compares the claims of two
// versions of a command, to name what the older one leaves behind.

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/crypto/ssh"
)

// PortRule returns the rule of a step of ActionPort, such as "open 22/tcp from 10.0.0.0/8". It is ""
// for any other claim.
func (c Claim) PortRule() string {
	if c.step == nil || c.step.Action != ActionPort {
		return ""
	}
	state := cmp.Or(c.step.inputWord("state"), "open")
	return state + strings.TrimPrefix(c.Resource, "port")
}

// PortRules returns the PortRule of each step that runs on a platform, in the order of the steps.
func (x Inspection) PortRules(platform string) (rules []string) {
	for _, c := range x.Claims {
		if rule := c.PortRule(); rule != "" && slices.Contains(c.platforms, platform) {
			rules = append(rules, rule)
		}
	}
	return rules
}

// Leftovers describes what x has set up, and next neither manages nor removes. Port rules are
// returned separately, because a host can replace them.
func (x Inspection) Leftovers(next Inspection) (resources, portRules []string) {
	add := func(list *[]string, texts ...string) {
		for _, text := range texts {
			if !slices.Contains(*list, text) {
				*list = append(*list, text)
			}
		}
	}

	for _, c := range x.Claims {
		switch {
		case c.removes():
		case !slices.ContainsFunc(next.Claims, c.isTakenOverBy) && c.PortRule() != "":
			add(&portRules, c.PortRule())
		case !slices.ContainsFunc(next.Claims, c.isTakenOverBy):
			add(&resources, c.describe())
		case c.step.Action == ActionUser:
			add(&resources, c.leftoverAccess(next.Claims)...)
		}
	}
	return resources, portRules
}

// removes reports whether the claim's step ensures that its resource does not exist.
func (c Claim) removes() bool { return c.goal == "absent" || c.step.inputWord("state") == "absent" }

// isTakenOverBy reports whether next decides what becomes of the resource of c.
func (c Claim) isTakenOverBy(next Claim) bool {
	purges := next.step.Action == ActionTree && isTrue(next.step.inputLine("purge"))
	if purges && strings.HasPrefix(c.Resource, next.Resource+"/") {
		return true
	}
	if c.Resource != next.Resource {
		return false
	}
	return c.part == "" || c.part == next.part || !next.isPartial() || next.replacesLine(c)
}

// replacesLine reports whether c is a step of ActionLine that selects the line of an earlier one.
func (c Claim) replacesLine(earlier Claim) bool {
	if c.step.Action != ActionLine || earlier.step.Action != ActionLine {
		return false
	}
	line := earlier.step.inputLine("line")
	edit, err := c.step.Edit()
	matches := err == nil && edit.Match != nil && edit.Match.MatchString(line)
	return matches || c.step.inputLine("line") == line
}

func (c Claim) describe() string {
	file := strings.TrimPrefix(c.Resource, "path ")
	switch c.step.Action {
	case ActionLine:
		return "a line in " + file
	case ActionBlock:
		return "a block in " + file
	}
	return c.Resource
}

// leftoverAccess describes the groups and SSH keys that c gives a user, and that the steps for the same
// user in next neither give nor take away.
func (c Claim) leftoverAccess(next []Claim) (left []string) {
	groups, keys := c.step.inputNames("groups"), c.step.keyFingerprints()
	for _, n := range next {
		if n.Resource != c.Resource {
			continue
		}
		if n.removes() {
			return nil
		}

		namedGroups := slices.Concat(n.step.inputNames("groups"), n.step.inputNames("removeGroups"))
		groups = slices.DeleteFunc(groups, func(group string) bool { return slices.Contains(namedGroups, group) })

		namedKeys := n.step.keyFingerprints()
		exclusive := isTrue(n.step.inputLine("exclusiveKeys"))
		keys = slices.DeleteFunc(keys, func(key string) bool { return exclusive || slices.Contains(namedKeys, key) })
	}

	for _, group := range groups {
		left = append(left, fmt.Sprintf("%s in group %s", c.Resource, group))
	}
	for _, key := range keys {
		left = append(left, fmt.Sprintf("SSH key %s of %s", key, c.Resource))
	}
	return left
}

// keyFingerprints identifies the keys of a step of ActionUser, whatever their options and comments.
func (s *Step) keyFingerprints() (fingerprints []string) {
	for line := range strings.Lines(strings.Join(s.inputTexts("authorizedKeys"), "\n")) {
		if key, _, _, _, err := ssh.ParseAuthorizedKey([]byte(line)); err == nil { // or else it is no key
			fingerprints = append(fingerprints, ssh.FingerprintSHA256(key))
		}
	}
	return fingerprints
}
