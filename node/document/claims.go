package document

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"fleet/node/spec/actions"
)

// A Claim is a resource that a step manages.
type Claim struct {
	Resource string // such as "path /etc/motd" or "service nginx"

	platforms []string
	part      string // identifies a line or block, if the step manages only that
	metadata  bool   // only the file's existence, owner and mode
	below     bool   // also everything below the path
}

// Conflicts reports whether two steps manage the same thing, and so can undo each other.
func (c Claim) Conflicts(other Claim) bool {
	samePlatform := slices.ContainsFunc(c.platforms, func(p string) bool { return slices.Contains(other.platforms, p) })
	if !samePlatform {
		return false
	}
	if c.covers(other) || other.covers(c) {
		return true
	}

	separateParts := c.isPartial() && other.isPartial() && c.part != other.part
	return c.Resource == other.Resource && !separateParts
}

// covers reports whether c manages everything in a directory that contains other.
func (c Claim) covers(other Claim) bool {
	return c.below && strings.HasPrefix(other.Resource, c.Resource+"/")
}

func (c Claim) isPartial() bool {
	return c.part != "" || c.metadata
}

func (s *Step) setsOnlyMetadata() bool {
	return s.Action == ActionFile && s.Inputs["content"] == nil && s.inputLine("source") == "" &&
		slices.Contains([]string{"", "present", "file"}, s.inputWord("state"))
}

// claims returns the resources of a resolved step, with one spelling for each.
func (s *Step) claims(on []string) (all []Claim) {
	c := Claim{platforms: on}
	input := s.identityInput()
	_, kind, _ := strings.Cut(s.Action, ":")
	id := s.inputLine(input)

	switch {
	case s.Action == ActionPackage:
		for _, word := range s.inputNames(input) {
			c.Resource, _, _ = strings.Cut("package "+word, "=")
			all = append(all, c)
		}
		return all
	case id == "" || !actions.All[s.Action].Resource:
		return nil
	case input == "path":
		if IsWindowsPath(id) {
			id = strings.ToLower(strings.ReplaceAll(id, `\`, "/"))
		}
		c.below = isTrue(s.inputLine("purge")) && s.Inputs["keep"] == nil
		if s.Action == ActionLine || s.Action == ActionBlock {
			c.part = kind + cmp.Or(s.inputLine("marker"), s.inputLine("regexp"), s.inputLine("line"))
		}

		for _, f := range s.Sources {
			if s.Action == ActionTree && f.Type != SourceDirectory {
				all = append(all, Claim{Resource: "path " + path.Join(id, f.Path), platforms: on})
			}
		}
		c.metadata = s.setsOnlyMetadata()
		kind = "path"
		id = path.Clean(id)
	case s.Action == ActionService:
		id = strings.TrimSuffix(id, ".service")
	case s.Action == ActionPort:
		p, _ := ParsePort(id, s.inputWord("protocol"), s.inputLine("source")) // Bind has reported any error
		id = fmt.Sprintf("%d/%s", p.Last, p.Protocol)
		if p.First != p.Last {
			id = fmt.Sprintf("%d-%s", p.First, id)
		}
		if p.Source.IsValid() {
			id += " from " + p.Source.String()
		}
	}

	c.Resource = kind + " " + id
	return append(all, c)
}
