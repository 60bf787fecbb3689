package nodecmd

import (
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/operator/access"
	"fleet/node/operator/joinscript"
)

// scriptResult is what "activation create --script" prints as JSON.
type scriptResult struct {
	ActivationId string   `json:"ActivationId"`
	Platforms    []string `json:"Platforms"`
	Script       string   `json:"Script"`
}

func checkScriptFlags(c *cli.Context) error {
	if opt.Script.Get(c) && opt.TokenFile.Get(c) != "" {
		return cmdenv.Usagef("--token-file cannot be used with --script, which contains the token")
	}
	if opt.Binary.IsSet(c) && !opt.Script.Get(c) {
		return cmdenv.Usagef("--binary requires --script")
	}
	return nil
}

// createJoinScript creates an activation, and prints its token within a script.
func createJoinScript(env *cmdenv.Env, c *cli.Context, api *client.Client, options access.ActivationOptions) error {
	// This comes first, so that a failure leaves no activation behind.
	binaries, err := joinscript.ChooseBinaries(c.Context, api, opt.Binary.Get(c))
	if err != nil {
		return err
	}
	made, err := access.CreateActivation(c.Context, api, options)
	if err != nil {
		return err
	}
	script, err := joinscript.Render(made.Token, env.Now().Add(options.Lifetime), binaries)
	if err != nil {
		return err
	}

	result := scriptResult{ActivationId: string(made.Token.Activation), Platforms: binaries.Platforms(), Script: script}
	noteActivation(env, made)
	env.Tellf("created activation %s; the script contains its token, so keep it secret\n", result.ActivationId)
	fmt.Fprintf(env.Err, "run it as root on the new host; it can install fleet on %s\n", strings.Join(result.Platforms, " and "))
	return env.Print(c, cmdenv.Result{Value: result, Table: func(w io.Writer) { fmt.Fprint(w, script) }})
}
