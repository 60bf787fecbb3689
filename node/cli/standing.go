package cli

import (
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
)

// previewed lists the commands that can stop or narrow standing work, by noun.
var previewed = map[string]string{
	"":                  "apply revoke",
	"role":              "put rm",
	"operator":          "put rm",
	"lease":             "create rm",
	"gateway key":       "rm",
	"sso":               "put rm",
	"node":              "label rename rm",
	"document":          "put label rm",
	"baseline":          "put label rm",
	"param":             "label rm",
	"param grant":       "put rm",
	"freeze":            "put rm",
	"package":           "default rm",
	"window":            "put pause rm",
	"state":             "put pause rm",
	"runbook":           "put label pause rm",
	"notify":            "put rm",
	"session recording": "put rm",
}

// covering maps the nouns whose listings show coverage to their type of standing work.
var covering = map[string]string{
	"window":            "window",
	"state":             "association",
	"runbook":           "runbook",
	"param grant":       "grant",
	"notify":            "notification",
	"session recording": "recording policy",
}

// withStandingWork adds previews and coverage to the commands of a noun, and to those below them.
func withStandingWork(env *cmdenv.Env, noun string, commands []*cli.Command) []*cli.Command {
	previewedVerbs := strings.Fields(previewed[noun])
	for _, cmd := range commands {
		if slices.Contains(previewedVerbs, cmd.Name) {
			env.Previewed(strings.TrimSpace(noun+" "+cmd.Name), cmd)
		}
		if typ := covering[noun]; typ != "" && (cmd.Name == "ls" || cmd.Name == "show") {
			env.WithCoverage(cmd, typ)
		}
		withStandingWork(env, strings.TrimSpace(noun+" "+cmd.Name), cmd.Subcommands)
	}
	return commands
}
