package document

// This file finds mistakes in steps that change files. A step takes a file's text from an input, or
// from source files that are stored with the document. With forEach, it repeats for several items.
//
// Two syntaxes use double braces. A reference, such as {{ Port }} or {{ ssm:/db/host }}, stands for a
// parameter of the document or a stored one. If a step sets the input template, the host also
// expands the text as a Go template, as in {{ .Name }}.

import (
	"path"
	"slices"
	"strings"

	"fleet/node/lib/hosttemplate"
	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/savedtext"
	"fleet/node/spec/actions"
)

var (
	templateUse       = lazyregexp.New(`\{\{-?\s*(\.(Name|Address|Facts|Parameters|Item)|ssm[:-])`) // {{ .Name or {{ ssm:
	editorFile        = lazyregexp.New(`(\.sw[op]|~|\.DS_Store)$`)
	sudoIgnores       = lazyregexp.New(`^/etc/sudoers\.d/[^./]+\.`) // /etc/sudoers.d/admins.conf
	configurationFile = lazyregexp.New(`\.(conf|cfg|pem|crt|key)$|/sites-\w+/|/sshd_config`)
	jinjaTag          = lazyregexp.New(`\{%-?\s*(if|for|set|include) `)
)

// lintFileItems checks step i, once for each of its items.
func (d *Document) lintFileItems(i int, warn, advise warnFunc) {
	s := &d.Steps[i]
	if s.itemsAreReferences() {
		d.lintFileStep(s, warn, advise) // the inputs that all items share
	}
	for _, item := range s.knownItems() {
		d.lintFileStep(item, warn, advise)
	}
	d.lintOverwrite(i, warn)
}

func (d *Document) lintFileStep(s *Step, warn, advise warnFunc) {
	inputs := s.spot.key("inputs")
	contentInput := actions.All[s.Action].Secret // the input that may hold a secret is the file's content

	sources := d.sourcesOf(s)
	if problem := s.sourceMistake(sources, contentInput); problem != "" {
		warn(inputs.key("source"), "the step will fail: %v", problem)
	}

	edits := s.Action == ActionLine || s.Action == ActionBlock
	if edits && !s.Repeats() {
		// An input that is still a reference may be valid once it has its value.
		hasReference := isTemplate(s.inputLine("state") + s.inputLine("marker"))
		if _, err := s.Edit(); err != nil && !hasReference {
			warn(inputs, "the step will fail: %v", err)
		}
	}
	if text, ok := s.Inputs[contentInput].(string); ok {
		d.lintText(s, contentInput, contentInput, text, warn)
	}

	// The step's own path comes first, followed by the destination of each source file.
	paths := []string{s.inputLine("path")}
	for _, f := range sources {
		paths = append(paths, path.Join(paths[0], f.Path))
		if editorFile.MatchString(f.Path) {
			warn(inputs.key("source"), "%s looks like an editor's temporary file, and is copied too", f.Path)
		}
		if f.IsText() {
			d.lintText(s, "source", path.Join(s.SourcePath(), f.Path), f.Content, warn)
			if s.Inputs["template"] == nil { // a template would not parse
				lintStoreReferences(inputs.key("source"), f.Content, warn)
			}
		}
	}

	lintEffect(s, paths, warn, advise)
	d.lintService(s, paths, warn)
	s.lintCronFiles(sources, warn)
}

// sourceMistake returns why a host would reject the input source, which names sources, or "".
func (s *Step) sourceMistake(sources []SourceFile, contentInput string) string {
	source := s.SourcePath()
	removesFile := s.Action == ActionFile && s.inputWord("state") == "absent"
	isTree := s.Action == ActionTree

	switch {
	case removesFile, source == "" && !isTree:
		return ""
	case source == "":
		return "fleet:tree requires the input source"
	case sources == nil:
		return shorten(source, maxText) + " was not found; use a fixed path relative to the document's directory"
	case (sources[0].Type == SourceDirectory) != isTree:
		return "use fleet:tree for a directory, and fleet:file for a file"
	case s.Inputs[contentInput] != nil:
		return "set only one of source and " + contentInput
	}
	return ""
}

// lintEffect finds changes of paths that succeed but do not have the intended effect. Here and
// below, paths[0] is the step's own path.
func lintEffect(s *Step, paths []string, warn, advise warnFunc) {
	inputs := s.spot.key("inputs")
	absent := s.inputWord("state") == "absent"
	if i := slices.IndexFunc(paths, sudoIgnores.MatchString); i >= 0 && !absent {
		warn(inputs.key("path"), "sudo ignores %s, because its name has a dot", paths[i])
	}

	appendsLine := s.Action == ActionLine && s.inputLine("insertBefore") == "" && s.inputLine("insertAfter") == ""
	if paths[0] == "/etc/ssh/sshd_config" && appendsLine && !absent {
		advise(inputs.key("path"), "sshd uses the first value, and a new last line joins any Match block; set insertBefore: BOF, or use a file in sshd_config.d")
	}

	isDropIn := strings.Contains(paths[0], "/systemd/system/") && strings.Contains(paths[0], ".service.d/")
	if isDropIn && s.inputLine("restart") == "" {
		advise(inputs.key("path"), "a running service gets most settings of a drop-in only when it restarts; set the input restart")
	}

	if line := s.inputLine("line"); storeReference.MatchString(line) && s.Inputs["regexp"] == nil {
		warn(inputs.key("line"), "when the value changes, the old line stays; set regexp to replace it")
	} else if strings.Contains(line, `\1`) && s.Inputs["regexp"] != nil {
		advise(inputs.key("line"), `\1 is written as it is; backreferences are not supported`)
	}
}

// configurationTests are the commands with which well-known services test their files, which are in /etc/NAME.
var configurationTests = map[string]string{
	"nginx": "nginx -t", "apache2": "apache2ctl -t", "httpd": "httpd -t", "haproxy": "haproxy -c -f /etc/haproxy/haproxy.cfg",
}

// serviceName returns the service that the step reloads or restarts after a change, or "".
func (s *Step) serviceName() string {
	return strings.TrimSuffix(s.inputLine("reload")+s.inputLine("restart"), ".service")
}

// lintService finds a change of paths that can leave a service with files that it rejects.
func (d *Document) lintService(s *Step, paths []string, warn warnFunc) {
	inputs := s.spot.key("inputs")
	own := s.serviceName()
	if own != "" {
		tested := slices.ContainsFunc(d.Steps, func(other Step) bool {
			hasTest := other.inputLine("verify") != "" || other.inputLine("validate") != ""
			return other.serviceName() == own && hasTest
		})
		if test := configurationTests[own]; test != "" && !tested {
			warn(inputs, "a bad file goes unnoticed if %s is stopped; set verify: %s", own, test)
		}
		return
	}

	// This step names no service. That is a mistake if its file belongs to a service that another step
	// names, for example if that step links to it from nginx's sites-enabled.
	for _, other := range d.Steps {
		service := other.serviceName()
		target := other.inputLine("target")
		linksHere := target != "" && slices.Contains(paths, target)
		if service != "" && (linksHere || s.configures(service, paths)) {
			warn(inputs, "a change of this file does not reload %s: only step %s names that service; name it here too", service, other.Name)
			return
		}
	}
}

// configures reports whether the step seems to write a configuration file of a service.
func (s *Step) configures(service string, paths []string) bool {
	// sshd shares /etc/ssh with files that are not its configuration, such as the client's ssh_config.
	dir := "/etc/" + strings.Replace(service, "sshd", "ssh", 1) + "/"
	if !strings.HasPrefix(paths[0], dir) || strings.HasPrefix(paths[0], "/etc/ssh/ssh_") {
		return false
	}
	if s.inputWord("state") == "directory" || s.setsOnlyMetadata() {
		return false
	}
	return slices.ContainsFunc(paths, configurationFile.MatchString)
}

// lintText checks the text that an input gives a file.
func (d *Document) lintText(s *Step, input, name, text string, warn warnFunc) {
	at := s.spot.key("inputs").key(input)
	if strings.Contains(text, "PRIVATE KEY-----") {
		warn(at, "%s has a private key, which is stored unencrypted; put it in a secret parameter instead", name)
	}
	if first, _, _ := strings.Cut(text, "\n"); strings.HasPrefix(first, "#!") && strings.HasSuffix(first, "\r") {
		warn(at, "%s is a script with Windows line endings, which Linux cannot run", name)
	}
	if line := savedtext.ConflictLine(text); line > 0 {
		warn(at, "%s has an unresolved merge conflict at line %d", name, line)
	}
	if strings.HasPrefix(text, "\ufeff") && strings.HasPrefix(s.inputLine("path"), "/etc/") {
		warn(at, "%s starts with a byte order mark, which most Linux services reject; save it without one", name)
	}

	// References to stored parameters need a template only in source files.
	use := templateUse.FindString(text)
	needsTemplate := use != "" && (input == "source" || !strings.Contains(use, "ssm"))
	switch {
	case s.Inputs["template"] == nil && needsTemplate:
		warn(at, "%s looks like a template, but is written as it is; set template to true or false", name)
	case !isTrue(s.inputLine("template")):
		// The text is not a template, so it has no syntax to check.
	case jinjaTag.MatchString(text):
		warn(at, "%s has Jinja tags, which are written as they are; use Go's syntax, such as {{ if ... }}", name)
	default:
		d.lintTemplate(at, name, d.withoutReferences(text), warn)
	}
}

// formerReference matches what withoutReferences puts in place of a reference.
var formerReference = lazyregexp.New(`\{\{\s*0\s*\}\}`)

// lintTemplate checks a template that withoutReferences has returned.
func (d *Document) lintTemplate(at spot, name, text string, warn warnFunc) {
	if err := hosttemplate.Check(name, text); err != nil {
		warn(at, "the step will fail: %v", err)
	}

	mentions := hosttemplate.MentionsOf(text)
	if slices.ContainsFunc(mentions.Strings, formerReference.MatchString) {
		warn(at, `%s has a reference inside a template's string, where it does not work; use (param "/NAME") or .Parameters.NAME`, name)
	}
	for _, parameter := range mentions.Parameters {
		if _, declared := d.Parameters[parameter]; !declared {
			warn(at, "the step will fail: %s uses .Parameters.%s, which is not declared%s", name, clip(parameter), d.parameterAdvice(parameter))
		}
	}
}

// withoutReferences makes a template valid on its own, and keeps its positions for error messages.
// For example, "{{ Port }}" becomes "{{ 0    }}".
func (d *Document) withoutReferences(text string) string {
	return reference.ReplaceAllStringFunc(text, func(ref string) string {
		name := reference.FindStringSubmatch(ref)[1]
		_, stored := cutStored(name)
		if _, declared := d.Parameters[name]; !declared && !stored {
			return ref
		}
		// {{ 0 }} is a valid action, and the padding keeps the length of the reference.
		return strings.Replace(ref, name, "0"+strings.Repeat(" ", len(name)-1), 1)
	})
}

// contentClaims returns the resources whose content a step always sets. It leaves out claims on a
// file's owner and mode alone, and on whole trees.
func (d *Document) contentClaims(s Step) []Claim {
	s.Sources = d.sourcesOf(&s)
	state := s.inputWord("state")
	if s.Precondition != nil || state == "absent" || state == "directory" {
		return nil
	}
	return slices.DeleteFunc(s.itemClaims(platforms), func(c Claim) bool { return c.metadata || c.below })
}

// lintOverwrite warns if step i undoes an earlier one, so that every run changes the file.
func (d *Document) lintOverwrite(i int, warn warnFunc) {
	own := d.contentClaims(d.Steps[i])
	for _, earlier := range d.Steps[:i] {
		for _, c := range d.contentClaims(earlier) {
			if slices.ContainsFunc(own, c.Conflicts) {
				warn(d.Steps[i].spot, "this step and step %s overwrite each other in %s; use one step, or give each block its own marker", earlier.Name, c.Resource)
				return
			}
		}
	}
}
