package sessioncmd

// ssh has no flag for a context, such as that of approved access. There are two other ways to select
// one. For HOST.FLEET, the environment replaces the credential in the SSH configuration. And a further
// context can have a section of its own, for HOST.FLEET_CONTEXT.

import (
	"fmt"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/operator/credentials"
)

// contextSeparator cannot be part of a fleet's name, so no other fleet's section matches HOST.FLEET_CONTEXT.
const contextSeparator = "_"

// credentialVariables are the environment variables that select a credential.
var credentialVariables = []string{"FLEET_CONTEXT", "FLEET_CREDENTIAL"}

// sshDomain returns what follows "HOST." in the host names of a credential's section. That is the
// fleet's name, unless the user asked for a context that they have besides their usual one.
func sshDomain(env *cmdenv.Env, which credentials.Choice, fleetName string) (string, error) {
	named := which.Reason == "--context" || which.Reason == "FLEET_CONTEXT"
	if !named || which.Name == fleetName {
		return fleetName, nil
	}

	contexts, err := env.Store().Contexts()
	if err != nil {
		return "", err
	}
	short, isApproved := strings.CutSuffix(which.Name, "@"+fleetName)
	if !isApproved && !slices.Contains(contexts, fleetName) {
		return fleetName, nil
	}

	// ssh lowercases host names and takes "@" for the end of a user name. With a dot, the pattern
	// of another section could match.
	short = strings.NewReplacer("@", "-", ".", "-").Replace(strings.ToLower(short))
	return fleetName + contextSeparator + short, nil
}

// withoutContext turns HOST.FLEET_CONTEXT into HOST.FLEET. It reports whether host had that form.
func withoutContext(host, fleetName string) (string, bool) {
	domain := "." + fleetName
	i := strings.LastIndex(host, ".")
	if i < 0 || !strings.HasPrefix(strings.ToLower(host[i:]), domain+contextSeparator) {
		return host, false
	}
	return host[:i] + domain, true
}

// followsEnvironment reports whether the environment can replace the credential in a file. A file
// outside the contexts was chosen on purpose, and stays.
func followsEnvironment(env *cmdenv.Env, path string) bool {
	dir, dirErr := filepath.Abs(env.CredentialDir())
	file, fileErr := filepath.Abs(path)
	return path != "" && dirErr == nil && fileErr == nil && filepath.Dir(file) == dir
}

const noSharing = "ControlPath none"

// sharingGuard returns the lines that turn off connection sharing while the environment selects a
// credential. ssh finds a shared connection by host and user, so one context's would serve all others.
func sharingGuard(fleetName string) string {
	if runtime.GOOS == "windows" {
		return "" // its ssh cannot share connections
	}

	var lines strings.Builder
	for _, variable := range credentialVariables {
		// printenv needs no quotes within the quotes, which shells and versions of ssh treat differently.
		fmt.Fprintf(&lines, "Match originalhost *.%s exec \"printenv %s\"\n    %s\n", fleetName, variable, noSharing)
	}
	return lines.String()
}

// selectProxyContext applies the context that host or the environment selects to c. It returns the
// host as HOST.FLEET.
func selectProxyContext(env *cmdenv.Env, c *cli.Context, host string) (string, error) {
	configured, path, err := env.Credential(c)
	if err != nil {
		return "", env.NameFleet(c, err)
	}
	if plain, namesContext := withoutContext(host, configured.Name); namesContext {
		return plain, nil
	}

	isSet := func(variable string) bool { return env.Getenv(variable) != "" }
	fromConfig := cmdenv.Opt.Credential.Get(c) != "" && followsEnvironment(env, path)
	if !fromConfig || !slices.ContainsFunc(credentialVariables, isSet) {
		return host, nil
	}

	const noFlag = ""
	which, err := env.ChooseNamed(noFlag, noFlag)
	if err != nil {
		return "", err
	}
	selected, err := which.Load()
	if err != nil {
		return "", err
	}
	if selected.Fleet != configured.Fleet {
		return host, nil // the host's name says which fleet is meant
	}
	return host, c.Set(cmdenv.Opt.Credential.Name, noFlag)
}
