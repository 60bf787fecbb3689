//go:build unix

package files

// This file decides how a diff shows each line.
//
// A line of the step's content is shown with the names of its secrets. For any other line, masking by
// value is not enough: the file may have an earlier value of a secret, or a password that fleet has
// never known. Such a line is judged by its place in the file, and by the setting that it names.

import (
	"cmp"
	"slices"
	"strings"

	"fleet/node/lib/lazyregexp"
)

// hidden stands for a line or a value that may be secret.
const hidden = "(hidden)"

// credentialName matches the end of the name of a setting that holds a credential.
const credentialName = `(pass(word|wd|phrase)?|pwd?|auth|secret|token|key|credentials?|community)`

// credential matches a line that seems to contain a password, token or key.
var credential = lazyregexp.New(`(?i)` + strings.Join([]string{
	credentialName + `["']?[\s:=,>]`, // a setting, such as password=
	`bearer `,                        // a bearer token
	`://[^/\s]*:[^/\s]*@`,            // a URL with a password
	`\$\w+\$`,                        // a crypt hash, such as $6$
	`[a-z0-9+=]{24}`,                 // a long run of base64
}, "|"))

var (
	privateKey = lazyregexp.New(`(?s)-----BEGIN [A-Z ]*PRIVATE KEY.*?(-----END [A-Z ]*-----|$)`)

	// setting matches a line such as `port = 80`, also as a comment. It captures the text before the
	// value, and the name.
	setting = lazyregexp.New(`^([\s#;]*["']?([A-Za-z_][\w.-]*)["']?(?:\s*[=:]\s*|\s+))[^\s=]`)

	// credentialSetting matches the name of a credential's setting, such as db_password.
	credentialSetting = lazyregexp.New(`(?i)^(?:[a-z]{1,16}[_.-])*[a-z]{0,12}` + credentialName + `$`)
)

// splitSetting returns the name of the setting in a line, and the text before its value. Both are
// empty if the line is not a setting.
func splitSetting(line string) (name, head string) {
	if m := setting.FindStringSubmatch(line); m != nil {
		return m[2], m[1]
	}
	return "", ""
}

// A diffMask has what is known about the lines of one file.
type diffMask struct {
	own map[string]string // how each line of the step's content is shown
	old map[string]bool   // the lines of the old file

	secrets        []string        // parts of secrets and private keys, of any length
	secretSettings map[string]bool // names of the settings in which fleet has written a secret
	plainSettings  map[string]bool // names of the step's other settings

	// confidential is set if any unknown line may be secret: the file is private for a reason that fleet
	// does not know, or it has had a secret that no setting's name identifies.
	confidential bool
}

// newDiffMask describes the change from old to a file with the content own. places are the lines in
// which fleet has written secrets to the file, and secrets are the values that the step knows.
func newDiffMask(old string, own content, places secretPlaces, secrets []string, confidential bool) *diffMask {
	m := &diffMask{
		own:            own.maskedLines(),
		old:            map[string]bool{},
		secretSettings: map[string]bool{},
		plainSettings:  map[string]bool{},
		confidential:   confidential,
	}
	for line := range strings.Lines(old) {
		m.old[strings.TrimRight(line, "\r\n")] = true
	}
	for line, shown := range m.own {
		if name, _ := splitSetting(line); name != "" && shown == line {
			m.plainSettings[name] = true
		}
	}

	named := secretPlaces{Path: places.Path}
	for _, line := range slices.Concat(places.Lines, strings.Split(own.masked, "\n")) {
		switch name, _ := splitSetting(line); {
		case !maskedSecret.MatchString(line):
		case name == "":
			m.confidential = true
		default:
			m.secretSettings[name] = true
			named.Lines = append(named.Lines, strings.TrimSpace(line))
		}
	}

	// An earlier value may have been copied to another line.
	for _, secret := range slices.Concat(secrets, named.values(), privateKey.FindAllString(old, -1)) {
		for line := range strings.Lines(secret) {
			if line = strings.TrimSpace(line); line != "" {
				m.secrets = append(m.secrets, line)
			}
		}
	}
	return m
}

// maskedLines maps each line of c to how a diff shows it, without secrets or private keys. For
// example, "password = hunter2" maps to "password = (secret /db/password)".
func (c content) maskedLines() map[string]string {
	// c.masked has the same lines as c.bytes, with names in place of secrets. Keys are hidden line
	// by line, so that the two still match by index.
	text := privateKey.ReplaceAllStringFunc(c.masked, func(key string) string {
		return anyLine.ReplaceAllString(key, hidden)
	})
	masked := strings.Split(text, "\n")

	shown := map[string]string{}
	for i, line := range strings.Split(string(c.bytes), "\n") {
		// If a line occurs twice, a masked form wins.
		key := strings.TrimSuffix(line, "\r")
		hasSecret := masked[i] != line
		if hasSecret || shown[key] == "" {
			shown[key] = strings.TrimSuffix(masked[i], "\r")
		}
	}
	return shown
}

// apply returns a diff without secrets. It merges the runs of equal lines that result.
func (m *diffMask) apply(diff []string) (lines []string) {
	for i, line := range diff {
		sign, text := splitDiffLine(line)
		shown, isOwn := m.own[text]
		switch {
		case sign == "@" || text == "":
			shown = text
		case !isOwn:
			shown = m.showForeign(sign, text, sign == "-" && m.addsSecret(diff[i:]))
		}

		// A diff starts with a hunk header, so a masked line always has a previous one.
		if shown == text {
			lines = append(lines, line)
		} else if masked := sign + cmp.Or(shown, hidden); masked != lines[len(lines)-1] {
			lines = append(lines, masked)
		}
	}
	return lines
}

// splitDiffLine returns the sign of a line, which is "+", "-", " ", or "@" in a hunk header, and its text.
func splitDiffLine(line string) (sign, text string) {
	text, _, _ = strings.Cut(line[1:], "\n") // a note about a missing final newline can follow
	return line[:1], strings.TrimSuffix(text, "\r")
}

// addsSecret reports whether the changed lines at the start of diff add a line with a secret.
func (m *diffMask) addsSecret(diff []string) bool {
	for _, line := range diff {
		sign, text := splitDiffLine(line)
		if sign != "+" && sign != "-" {
			break
		}
		if shown, isOwn := m.own[text]; sign == "+" && isOwn && shown != text {
			return true
		}
	}
	return false
}

// showForeign returns how to show a line that is not in the step's content. replacedBySecret is set for
// a removed line in whose place the step writes a secret.
func (m *diffMask) showForeign(sign, line string, replacedBySecret bool) string {
	name, head := splitSetting(line)
	hasSecret := slices.ContainsFunc(m.secrets, func(secret string) bool { return strings.Contains(line, secret) })
	isDrift := sign == "-" && m.plainSettings[name]
	isGenerated := sign == "+" && !m.old[line] // such as the marker of a block
	mayBeSecret := (m.confidential || replacedBySecret) && !isDrift && !isGenerated

	switch {
	case m.secretSettings[name]:
		return head + hidden
	case hasSecret, mayBeSecret:
		return hidden
	case credentialSetting.MatchString(name):
		return head + hidden
	case credential.MatchString(line):
		return hidden
	}
	return line
}
