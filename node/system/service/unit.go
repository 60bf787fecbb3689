package service

import (
	_ "embed"
	"fmt"
	"strings"

	"fleet/node/fleet"
)

// ProgramPath is the path of the systemd service's binary.
const ProgramPath = "/usr/bin/fleet"

// PreviousSuffix is appended to the name of the old binary that an upgrade keeps.
const PreviousSuffix = ".previous"

// unitTemplate is the service file of systemd. Packages install it as it is.
//
//go:embed fleet.service
var unitTemplate string

// unitSection holds fleet's metadata. systemd ignores sections that start with "X-".
const unitSection = "[X-Fleet]"

// renderUnit returns the service file for a spec: the template, --config if it is not the default,
// and the installation metadata.
func renderUnit(spec Spec, defaultConfig string, copied bool) (string, error) {
	text := unitTemplate
	if spec.Config != defaultConfig {
		word, err := unitWord(spec.Config)
		if err != nil {
			return "", err
		}
		start := "ExecStart=" + ProgramPath + " agent"
		text = strings.Replace(text, start+"\n", start+" --config "+word+"\n", 1)
	}
	return text + fmt.Sprintf("\n%s\nConfig=%s\nCopied=%t\n", unitSection, spec.Config, copied), nil
}

// unitWord quotes a path as one argument of a systemd command line.
func unitWord(path string) (string, error) {
	if strings.ContainsFunc(path, func(r rune) bool { return r < ' ' || r == 0x7f }) {
		return "", fleet.Errorf(fleet.Invalid, "the path %.200q cannot be used in a service file: it contains a control character", path)
	}
	return `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`, `%`, `%%`, `$`, `$$`).Replace(path) + `"`, nil
}

// unitFacts is the installation metadata that fleet stores with a service.
type unitFacts struct {
	ours   bool
	config string
	copied bool
}

func parseUnit(text string) unitFacts {
	_, section, ours := strings.Cut(text, "\n"+unitSection+"\n")
	f := unitFacts{ours: ours}
	for line := range strings.Lines(section) {
		switch key, value, _ := strings.Cut(strings.TrimSpace(line), "="); key {
		case "Config":
			f.config = value
		case "Copied":
			f.copied = value == "true"
		}
	}
	return f
}
