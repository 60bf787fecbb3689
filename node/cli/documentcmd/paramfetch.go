package documentcmd

import (
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/operator/params"
	"fleet/node/trust/ops"
)

// There are two ways to read parameters: from the voters with an operator's credential, or from the
// local agent, which serves what is granted to this host. The commands that applications use
// (get, env and exec, which are those that decrypt) fall back from the first to the second.

// A paramQuery selects the parameters under path, or those in names.
type paramQuery struct {
	path    string
	names   []string
	decrypt bool // return the values of secrets
}

// fetchParameters returns the selected parameters, and fails if there are none.
func fetchParameters(env *cmdenv.Env, c *cli.Context, query paramQuery) ([]fleet.DefinitionView, error) {
	all, err := readWithFallback(env, c, query)
	if err != nil {
		return nil, err
	}

	if len(all) == 0 {
		return nil, fleet.Errorf(fleet.NotFound, "no parameters found under %s", query.path).WithHint("list them with: fleet param ls")
	}
	return all, nil
}

// protectSecrets makes the output private if any of the parameters that are about to be printed is a secret.
func protectSecrets(env *cmdenv.Env, all []fleet.DefinitionView) error {
	for _, v := range all {
		if definitions.IsSecret(v.Attributes) {
			return env.MakeOutputPrivate()
		}
	}
	return nil
}

func readWithFallback(env *cmdenv.Env, c *cli.Context, query paramQuery) ([]fleet.DefinitionView, error) {
	all, operatorErr := readAsOperator(env, c, query)
	if operatorErr == nil {
		return all, nil
	}
	if query.decrypt && shouldUseGrants(env, c, operatorErr) {
		return readAsHost(env, c, query, operatorErr)
	}
	return nil, withSecretsHint(operatorErr)
}

func readAsOperator(env *cmdenv.Env, c *cli.Context, query paramQuery) ([]fleet.DefinitionView, error) {
	api, err := env.Connect(c)
	if err != nil {
		return nil, err
	}
	defer api.Close()
	return params.Get(c.Context, api, query.path, query.names, query.decrypt)
}

// withSecretsHint adds a hint to err if the operator lacks the permission to read secrets.
func withSecretsHint(err error) error {
	if fleet.KindOf(err) != fleet.Denied || !fleet.MissingPermission.For(ops.GetSecrets.Name).In(err) {
		return err
	}
	return fleet.Errorf(fleet.Denied, "%w", err).WithHint("ask an authorized operator for the GetSecrets permission. To use this host's grant instead,\n" +
		"run without a credential: FLEET_CREDENTIAL= FLEET_CONTEXT= XDG_CONFIG_HOME=/nonexistent fleet param ...")
}

// fetchParametersUnder returns the parameters under query.path, and that path with a trailing slash.
func fetchParametersUnder(env *cmdenv.Env, c *cli.Context, query paramQuery) ([]fleet.DefinitionView, string, error) {
	prefix := strings.TrimRight(query.path, "/") + "/"
	if prefix[0] != '/' {
		return nil, "", cmdenv.Usagef("invalid path %q: must begin with /", query.path)
	}
	all, err := fetchParameters(env, c, paramQuery{path: prefix, decrypt: query.decrypt})
	return all, prefix, err
}

// shouldUseGrants reports whether a failed operator read should fall back to this host's
// grants: either there is no credential, or it belongs to this host's fleet and there is no
// quorum.
func shouldUseGrants(env *cmdenv.Env, c *cli.Context, operatorErr error) bool {
	noQuorum := cmdenv.ExitCode(cmdenv.UnavailableAsNoQuorum(operatorErr)) == cmdenv.ExitNoQuorum
	if !noQuorum {
		return cmdenv.IsNoCredential(operatorErr)
	}

	cred, _, err := env.Credential(c)
	if err != nil {
		return false
	}
	host, err := env.Local(c).Status(c.Context)
	return err == nil && host.FleetId == cred.Fleet
}

// readAsHost reads the parameters granted to this host and account. operatorErr is the error from
// the attempt to read them as an operator.
func readAsHost(env *cmdenv.Env, c *cli.Context, query paramQuery, operatorErr error) ([]fleet.DefinitionView, error) {
	all, age, err := env.Local(c).Granted(c.Context, query.path, query.names)
	if err != nil {
		return nil, grantFailure(env, c, operatorErr, err)
	}

	if age > 0 {
		fmt.Fprintf(env.Err, "no voter is reachable: these cached values are %s old\n", age)
	}
	return params.FromHost(all, query.path), nil
}

// grantFailure chooses the error to report after both the operator's read and the host's failed.
func grantFailure(env *cmdenv.Env, c *cli.Context, operatorErr, hostErr error) error {
	switch fleet.KindOf(hostErr) {
	case fleet.Unavailable, fleet.Other:
		if !env.EnrolledHere(c.Context) {
			return operatorErr // this machine is not a fleet host, so it has no grants
		}
		// Print the error here, so that it does not get the hint to use --stale.
		code := env.Fail(cmdenv.UnavailableAsNoQuorum(hostErr))
		return cmdenv.ExitError(code)
	case fleet.Denied:
		if !cmdenv.IsNoCredential(operatorErr) {
			return operatorErr // the operator's credential may work once there is a quorum
		}
		return fleet.Errorf(fleet.Denied, "%w", hostErr).
			WithHint("an operator can grant this host access with: fleet param grant put PATH --label KEY=VALUE --user NAME")
	}
	return hostErr
}
