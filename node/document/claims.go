package document

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"fleet/node/spec/actions"
)

// A Claim is a resource that a step manages. Comparing claims finds steps that would keep undoing
// each other, such as two that write /etc/motd. Claims are compared as text, so each resource needs
// one spelling: "nginx" and "nginx.service" both become "service nginx".
type Claim struct {
	Resource string // such as "path /etc/motd" or "service nginx"

	step      *Step
	platforms []string // on which the step runs
	part      string   // identifies a line or block, if the step manages only that
	metadata  bool     // only the file's existence, owner and mode
	below     bool     // also everything below the path
	goal      string   // if set, steps with the same goal agree
	pin       string   // NAME=VERSION, if the step keeps a package at that version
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

	if c.goal != "" && c.goal == other.goal {
		return false
	}

	// Steps can share a file if each manages a different line or block, or one only its metadata.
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

// setsOnlyMetadata reports whether a step manages a regular file, but not its content.
func (s *Step) setsOnlyMetadata() bool {
	if s.Action != ActionFile {
		return false
	}
	setsContent := s.Inputs["content"] != nil || s.inputLine("source") != ""
	regularFile := slices.Contains([]string{"", "present", "file"}, s.inputWord("state"))
	return regularFile && !setsContent
}

// claims returns the resources of a resolved step. on lists the platforms that the step runs on.
func (s *Step) claims(on []string) []Claim {
	input := s.identityInput()               // "path", "name" or "port"
	_, kind, _ := strings.Cut(s.Action, ":") // "service" for fleet:service
	id := s.inputLine(input)

	switch {
	case s.Action == ActionPackage:
		return packageClaims(s.inputNames(input), on)
	case s.Action == ActionConfigurePackage:
		return []Claim{s.softwareClaim(on)}
	case id == "" || !actions.All[s.Action].Resource:
		return nil
	case input == "path":
		return s.pathClaims(kind, id, on)
	case s.Action == ActionService:
		id = strings.TrimSuffix(id, ".service")
	case s.Action == ActionPort:
		id = s.canonicalPort(id)
	}
	return []Claim{{Resource: kind + " " + id, platforms: on}}
}

// softwareClaim returns the claim of a step that installs or uninstalls a software package.
func (s *Step) softwareClaim(on []string) Claim {
	claim := Claim{Resource: "software package " + NameOf(s.inputLine("name")), platforms: on, goal: "absent"}
	if s.inputLine("action") == "Uninstall" {
		return claim
	}

	// The arguments are a map, or its JSON. Hosts reject anything else, which counts as none here.
	arguments, isMap := s.Inputs["additionalArguments"].(map[string]any)
	if !isMap {
		_ = json.Unmarshal([]byte(s.inputLine("additionalArguments")), &arguments) //nolint:errcheck // see above
	}

	claim.goal = "version " + cmp.Or(s.inputLine("version"), "latest")
	for _, name := range slices.Sorted(maps.Keys(arguments)) {
		claim.goal += fmt.Sprintf(" %s=%q", name, asText(arguments[name]))
	}
	return claim
}

// packageClaims returns a claim for each package, given as NAME or NAME=VERSION.
func packageClaims(packages, on []string) (all []Claim) {
	for _, word := range packages {
		name, _, hasVersion := strings.Cut(word, "=")
		claim := Claim{Resource: "package " + name, platforms: on}
		if hasVersion {
			claim.pin = word
		}
		all = append(all, claim)
	}
	return all
}

// PinnedPackages returns the packages that a command keeps at one version on Linux, as NAME=VERSION.
// A step that only checks has no claims, and so pins nothing.
func PinnedPackages(d *Document, parameters map[string][]string) (pinned []string) {
	for _, c := range Inspect(d, parameters).Claims {
		if c.pin != "" && slices.Contains(c.platforms, PlatformLinux) {
			pinned = append(pinned, c.pin)
		}
	}
	return pinned
}

// pathClaims returns a claim for each file that a tree copies, followed by one for target itself.
// kind is the step's action without its prefix.
func (s *Step) pathClaims(kind, target string, on []string) (all []Claim) {
	if IsWindowsPath(target) {
		target = strings.ToLower(strings.ReplaceAll(target, `\`, "/"))
	}

	for _, f := range s.Sources {
		if s.Action == ActionTree && f.Type != SourceDirectory {
			all = append(all, Claim{Resource: "path " + path.Join(target, f.Path), platforms: on})
		}
	}

	// With purge, the step removes all other files below target, unless keep spares some.
	own := Claim{
		Resource:  "path " + path.Clean(target),
		platforms: on,
		metadata:  s.setsOnlyMetadata(),
		below:     isTrue(s.inputLine("purge")) && s.Inputs["keep"] == nil,
	}
	if s.Action == ActionLine || s.Action == ActionBlock {
		// The first of these inputs that is set locates the step's text in the file.
		own.part = kind + cmp.Or(s.inputLine("marker"), s.inputLine("regexp"), s.inputLine("line"))
	}
	return append(all, own)
}

// canonicalPort formats a port with the step's protocol and source: "80-81/tcp from 10.0.0.0/8".
func (s *Step) canonicalPort(port string) string {
	p, _ := ParsePort(port, s.inputWord("protocol"), s.inputLine("source")) // Bind has reported any error
	text := fmt.Sprintf("%d/%s", p.Last, p.Protocol)
	if p.First != p.Last {
		text = fmt.Sprintf("%d-%s", p.First, text)
	}
	if p.Source.IsValid() {
		text += " from " + p.Source.String()
	}
	return text
}
