package cli

// An empty value on the command line usually comes from an unset shell variable. This file reports
// it for every command, so a new flag needs no check of its own. Scripts may rely on an empty
// value selecting the default, which is why most are warnings and not errors.

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/system/config"
)

// emptyIsError lists the flags for which an empty value has no safe meaning. Here and below, a key
// is "--FLAG" for all commands, or "COMMAND --FLAG" for one.
var emptyIsError = map[string]bool{
	"--script":                true, // the script's arguments would run as the command
	"ssh-config --user":       true, // ssh rejects the whole file if User has no value
	"session ls --search":     true, // every session would seem to match
	"session replay --search": true,
}

// emptyClears lists the flags for which an empty value removes the stored one. Their help says so.
var emptyClears = map[string]bool{
	"param put --description": true,
	"param put --pattern":     true,
	"role put --description":  true,
}

// emptyEffects names what a command uses in place of an empty value.
var emptyEffects = map[string]string{
	"--user":                 "the account is root",
	"login --user":           "no user name is given",
	"param grant put --user": "no account is added",
	"session ls --user":      "the sessions of all accounts are listed",
	"access check --account": "the account is root",
	"access who --account":   "all accounts are listed",

	"--workdir": "the command runs in the account's home directory",
	"--dir":     "the directory is ~/.config/fleet/.gateway",
	"dev --dir": "a temporary directory is used",

	"--param-file":                   "parameters that you do not set otherwise keep their defaults",
	"activation create --token-file": "the token is printed to stdout",
	"join --token-file":              "the token is read from FLEET_TOKEN or the terminal",
	"debug bundle --file":            "the file is fleet-HOST-TIME.tar.gz",
	"debug profile --file":           "the file is named after the profile",
	"debug sign --signature":         "the file is the signed file's name plus .sig",
	"debug verify --signature":       "the file is the signed file's name plus .sig",
	"login --key-file":               "a new key is used",

	"debug bundle --data-dir": "the directory in the configuration is used",
	"uninstall --config":      "the service's configuration is used",
	"--connect":               "the voters in the credential are used",
	"--socket":                "the default socket is used",
	"init --credential":       "the credential is written to ~/.config/fleet",
	"login --context":         "the context is named after the fleet",
	"run --canary":            "all hosts start without a canary",
}

// ruleFor returns the entry for a command's flag, or else the entry for that flag of any command.
func ruleFor[T any](rules map[string]T, command, flag string) T {
	if rule, ok := rules[command+" --"+flag]; ok {
		return rule
	}
	return rules["--"+flag]
}

// checkEmptyValues reports the empty values of a line. On a terminal, it asks before the command
// continues without an account, directory, file or context that the user meant to give.
func checkEmptyValues(env *cmdenv.Env, l *line) error {
	for _, warning := range l.warnings {
		env.Say("warning: " + warning)
	}

	mustAsk := false
	for _, flag := range l.emptyFlags() {
		name := flag.Names()[0]
		if ruleFor(emptyIsError, l.command(), name) {
			return cmdenv.Usagef("--%s is empty", name).WithHint("check for an unset shell variable, or omit the flag")
		}
		if ruleFor(emptyClears, l.command(), name) {
			continue
		}

		if effect := emptyEffect(env, l, flag); effect != "" {
			env.Say(fmt.Sprintf("warning: --%s is empty, so %s", name, effect))
		} else {
			env.Say(fmt.Sprintf("warning: --%s has an empty value; check for an unset shell variable", name))
		}
		mustAsk = mustAsk || namesAccountOrPlace(flag)
	}

	if i := slices.Index(l.rest, ""); i >= 0 && !takesAnyText(l.leaf()) {
		env.Say(fmt.Sprintf("warning: argument %d has an empty value; check for an unset shell variable", i+1))
	}

	// With stderr redirected, the user would not see the question.
	interactive := env.InTTY && env.ErrTTY
	if mustAsk && interactive && !l.enabled("yes") && !l.enabled("dry-run") {
		return env.Confirm("Continue?")
	}
	return nil
}

// harmlessToLose are the flags whose absence cannot widen the effect of a command.
var harmlessToLose = []string{"yes", "quiet", "detach", "live", "no-fold", "output"}

// checkSeparateValue checks the word after a flag. If it is another flag of the command, an unquoted
// variable was empty: "--comment $TEXT --dry-run" must not run the command.
func (l *line) checkSeparateValue(below []*cli.Command, flag, value string) error {
	typed, _, _ := strings.Cut(value, "=")
	name, isLong := strings.CutPrefix(typed, "--")
	if !isLong || cmdenv.FindFlag(l.path, below, name) == nil {
		return nil
	}

	if slices.Contains(harmlessToLose, name) {
		l.warnings = append(l.warnings, fmt.Sprintf("%s takes %s as its value; check for an unset shell variable", flag, typed))
		return nil
	}
	return cmdenv.Usagef("%s requires a value, but is followed by the flag %s", flag, typed).
		WithHint("check for an unset shell variable; if that is the value, write %s=%s", flag, typed)
}

// emptyFlags returns the flags that have an empty or blank value.
func (l *line) emptyFlags() (empty []cli.Flag) {
	isBlank := func(value string) bool { return strings.TrimSpace(value) == "" }

	for _, flag := range l.leaf().Flags {
		if slices.ContainsFunc(l.valuesInEffect(flag), isBlank) {
			empty = append(empty, flag)
		}
	}
	return empty
}

// valuesInEffect returns all values of a repeatable flag, and the last value of another.
func (l *line) valuesInEffect(flag cli.Flag) []string {
	values := l.values(flag.Names()[0])
	if _, single := flag.(*cli.StringFlag); single && len(values) > 1 {
		return values[len(values)-1:]
	}
	return values
}

// emptyEffect describes what the command does with an empty flag, or returns "" if that is unknown.
func emptyEffect(env *cmdenv.Env, l *line, flag cli.Flag) string {
	name := flag.Names()[0]
	if strings.Join(l.valuesInEffect(flag), "") != "" {
		return "" // only spaces, or one of several values: neither selects the default
	}

	if name == "user" && strings.HasPrefix(l.leaf().ArgsUsage, cmdenv.OptionalUser) && len(l.rest) > 0 {
		if at := strings.LastIndexByte(l.rest[0], '@'); at > 0 {
			return "the account is " + l.rest[0][:at]
		}
	}
	if effect := ruleFor(emptyEffects, l.command(), name); effect != "" {
		return effect
	}

	switch {
	case name == "context", name == "credential":
		return credentialInUse(env, l)
	case name == "config":
		return "the configuration is read from " + cmp.Or(env.Getenv("FLEET_CONFIG"), config.DefaultFile)
	case cmdenv.Placeholder(flag) == "FILE" && !strings.Contains(cmdenv.FlagUsage(flag), "(default"):
		return "no file is used"
	}
	return ""
}

// credentialInUse names the credential that the line selects, or returns "" if there is none.
func credentialInUse(env *cmdenv.Env, l *line) string {
	choice, err := env.ChooseNamed(l.value("credential"), l.value("context"))
	switch {
	case err != nil:
		return "" // a command that needs a credential reports this itself
	case choice.Name != "":
		return "the context " + choice.Name + " is used"
	case choice.Path != "":
		return "the credential in " + env.Tilde(choice.Path) + " is used"
	}
	return "the credential in " + choice.Reason + " is used"
}

// namesAccountOrPlace reports whether a flag's value is an account, directory, file or context.
func namesAccountOrPlace(flag cli.Flag) bool {
	if slices.Contains([]string{"user", "context", "connect"}, flag.Names()[0]) {
		return true
	}
	return slices.Contains([]string{"USER", "DIR", "DIRECTORY", "FILE", "PATH"}, cmdenv.Placeholder(flag))
}

// takesAnyText reports whether a command's arguments include those of another program, or a value
// to store. An empty word is ordinary data there.
func takesAnyText(c *cli.Command) bool {
	return strings.Contains(c.ArgsUsage, "--") || strings.Contains(c.ArgsUsage, "[VALUE]")
}
