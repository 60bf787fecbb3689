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
	covers := func(a, b *Claim) bool { return a.below && strings.HasPrefix(b.Resource, a.Resource+"/") }
	shared := c.part != other.part && (c.part != "" || c.metadata) && (other.part != "" || other.metadata)
	return (c.Resource == other.Resource && !shared || covers(&c, &other) || covers(&other, &c)) &&
		slices.ContainsFunc(c.platforms, func(p string) bool { return slices.Contains(other.platforms, p) })
}

func (s *Step) setsOnlyMetadata() bool {
	return s.Action == ActionFile && s.Inputs["content"] == nil && s.inputLine("source") == "" &&
		slices.Contains([]string{"", "present", "file"}, s.inputWord("state"))
}

// claims returns the resources of a resolved step, with one spelling for each.
func (s *Step) claims(on []string) (all []Claim) {
	c, input := Claim{platforms: on}, s.identityInput()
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
		if c.below = isTrue(s.inputLine("purge")) && s.Inputs["keep"] == nil; s.Action == ActionLine || s.Action == ActionBlock {
			c.part = kind + cmp.Or(s.inputLine("marker"), s.inputLine("regexp"), s.inputLine("line"))
		}
		for _, f := range s.Sources {
			if s.Action == ActionTree && f.Type != SourceDirectory {
				all = append(all, Claim{Resource: "path " + path.Join(id, f.Path), platforms: on})
			}
		}
		c.metadata = s.setsOnlyMetadata()
		kind, id = "path", path.Clean(id)
	case s.Action == ActionService:
		id = strings.TrimSuffix(id, ".service")
	case s.Action == ActionPort:
		p, _ := ParsePort(id, s.inputWord("protocol"), s.inputLine("source")) // Bind has reported any error
		if id = fmt.Sprintf("%d/%s", p.Last, p.Protocol); p.First != p.Last {
			id = fmt.Sprintf("%d-%s", p.First, id)
		}
		if p.Source.IsValid() {
			id += " from " + p.Source.String()
		}
	}
	c.Resource = kind + " " + id
	return append(all, c)
}
